"""hack/release.sh, and install.sh with a release. Here pip is a fake: test_install.py runs the real one."""

import os
import re
import shutil
import ssl
import subprocess
import sys
import zipfile

import pytest

from tests.deploy.releases import DOWNLOADS, TAG, WHEEL, build_release, serve

_PYTHON = f"""#!/bin/sh
case "$*" in
  *version_info* | *ensurepip* | *crcmod*) ;;
  '-m venv '*) mkdir -p "$3/bin" && for name in python pip wdrip; do ln -sf "$0" "$3/bin/$name"; done ;;
  '-m pip '*) echo "$*" >>"$HOME/pip.log"; [ "$BROKEN" != pip ] ;;
  *version) [ "$BROKEN" != command ] ;;
  *) exec '{sys.executable}' -S "$@" ;;
esac
"""


class Host:
    """A user's machine without a checkout, and the server of the release."""

    def __init__(self, home, url):
        self.home, self.url, self.release = home, url, home / "release"
        (home / "python").write_text(_PYTHON)
        (home / "python").chmod(0o755)
        self.publish("first")

    def publish(self, build):
        with zipfile.ZipFile(self.home / WHEEL, "w") as wheel:
            wheel.writestr("wdrip/build_id.py", f"def build_id(_): return {build!r}")
        done = build_release(self.home, self.url)
        assert done.returncode == 0, done.stderr

    def install(self, source="", shell="bash", **variables):
        download = f"curl -sSL --retry 3 {self.url}{DOWNLOADS}/install.sh"
        environment = {"PATH": os.environ["PATH"], "HOME": self.home, "PYTHON": self.home / "python"}
        return subprocess.run(
            ["sh", "-c", f"{download} | {shell} -s -- --prefix opt --bin bin {source}"],
            env=environment | variables,
            cwd=self.home,
            capture_output=True,
            text=True,
            check=False,
        )

    def linked_build(self):
        return (self.home / "bin/wdrip").readlink().parts[-3]

    def assert_rejects(self, cause, source="", **variables):
        done = self.install(source, **variables)
        assert done.returncode == 2, done.stderr
        assert done.stderr.splitlines()[-1].startswith(f"wdrip: SOURCE: {cause}")
        assert not (self.home / "opt").exists()
        return done.stderr


@pytest.fixture
def host(tmp_path):
    with serve(tmp_path) as url:
        yield Host(tmp_path, url)


def test_every_file_of_a_release_has_a_checksum_and_the_notes_have_its_address(host):
    checked = subprocess.check_output(["sha256sum", "-c", "SHA256SUMS"], cwd=host.release, text=True)
    names = {"install.sh", "requirements-build.txt", "requirements-runtime.txt", WHEEL}
    assert set(re.findall("(.*): ", checked)) == names
    assert {path.name for path in host.release.iterdir()} == {*names, "SHA256SUMS"}
    notes = (host.home / "release-notes.md").read_text()
    assert f"{host.url}{DOWNLOADS}/install.sh | sudo bash" in notes
    assert re.findall(r"(?m)^## .*|\]\((?!http).*", notes) == []


@pytest.mark.parametrize(
    ("tag", "repository", "field"),
    [
        (f"{TAG}1", "https://git.example/wdrip", "TAG"),
        (TAG, "https://user:password@git.example/wdrip", "REPOSITORY-URL"),
        (TAG, "https://git.example/wdrip", "FOLDER"),
    ],
)
def test_a_wrong_tag_or_address_or_a_missing_wheel_makes_no_release(tag, repository, field, tmp_path):
    done = build_release(tmp_path, repository, tag)
    assert (done.returncode, done.stderr.split(": ")[1]) == (2, field)
    assert list(tmp_path.iterdir()) == []


def test_the_published_script_installs_its_release_with_the_pinned_requirements(host):
    done = host.install(shell="sh")
    assert done.returncode == 0, done.stderr
    assert host.linked_build() == "first"
    expected = rf".*--require-hashes.*/build.txt\n.*--require-hashes.*/runtime.txt\n.*--no-deps .*/{WHEEL}\n"
    assert re.fullmatch(expected, (host.home / "pip.log").read_text())


@pytest.mark.parametrize("source", ["{}/copy/SHA256SUMS", "copy/SHA256SUMS"])
def test_a_mirror_or_a_folder_replaces_the_published_address(source, host):
    shutil.copytree(host.release, host.home / "copy")
    host.publish("second")
    assert host.install(source.format(host.url)).returncode == 0
    assert host.linked_build() == "first"


@pytest.mark.parametrize("name", [WHEEL, "requirements-runtime.txt"])
def test_a_file_with_a_wrong_checksum_installs_nothing(name, host):
    os.truncate(host.release / name, 100)
    host.assert_rejects(f"{name} does not match")


def test_a_file_without_a_checksum_installs_nothing(host):
    sums = host.release / "SHA256SUMS"
    sums.write_text(re.sub(".*build.txt\n", "", sums.read_text()))
    host.assert_rejects("requirements-build.txt does not match")


def test_a_web_page_in_place_of_the_checksums_installs_nothing(host):
    (host.release / "SHA256SUMS").write_bytes("<html>请登录</html>".encode("gbk"))
    host.assert_rejects("SHA256SUMS does not list")


def test_a_missing_file_is_named_without_the_mirrors_password(host):
    (host.release / WHEEL).unlink()
    mirror = host.url.replace("//", "//user:hunter22@")
    assert "hunter22" not in host.assert_rejects(f"cannot download {WHEEL}", f"{mirror}/release/SHA256SUMS")


def test_a_redirect_from_https_is_followed_only_to_https(host):
    request = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1"
    subprocess.run([*request.split(), "-keyout", "key", "-out", "ca"], cwd=host.home, check=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(host.home / "ca", host.home / "key")
    with serve(host.home, tls, storage=host.url) as url:
        host.assert_rejects("cannot download", f"{url}{DOWNLOADS}/SHA256SUMS", CURL_CA_BUNDLE="ca")
    with serve(host.home, tls) as url:
        assert host.install(f"{url}{DOWNLOADS}/SHA256SUMS", CURL_CA_BUNDLE="ca").returncode == 0


def test_a_truncated_script_runs_nothing_and_fails(host):
    script = (host.release / "install.sh").read_bytes().rstrip()
    for end in (*range(script.index(b"set -eu"), len(script), 500), *range(-12, 0)):
        # With this PYTHON, even a script that does run cannot reach the default folders.
        command = ["env", "PYTHON=false", "bash", "-x"]
        done = subprocess.run(command, input=script[:end], cwd=host.home, capture_output=True, check=False)
        assert done.returncode != 0
        assert not re.search(rb"(?m)^\+", done.stderr)


def test_a_failed_update_leaves_the_old_installation(host):
    assert host.install().returncode == 0
    # The build ID does not cover the command's code, so this update goes into the existing environment.
    assert host.install(BROKEN="command").returncode == 1
    assert (host.home / "pip.log").read_text().count(WHEEL) == 1
    host.publish("second")
    done = host.install(BROKEN="pip")
    assert done.returncode == 1
    assert "PIP_INDEX_URL" in done.stderr
    assert [path.name for path in (host.home / "opt").iterdir()] == [host.linked_build()] == ["first"]
