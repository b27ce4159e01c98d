import socket
import threading
from pathlib import Path

import pytest

from tests.wdrip.package.downloads import Downloads, packed
from wdrip.errors import InvalidInput, PermanentError, TemporaryError
from wdrip.package import official
from wdrip.package.archive import Member
from wdrip.package.official import Download, OfficialSite, published_checksum, unpack
from wdrip.package.transfer import TransferError

SHA256 = "a" * 64
RUNC = official.runc("1.5.3", "amd64")


def quiet(_line: str) -> None:
    pass


@pytest.fixture
def downloads() -> Downloads:
    return Downloads()


def test_reachable_downloads_have_no_blocker(tmp_path: Path, downloads: Downloads) -> None:
    assert OfficialSite(tmp_path, quiet, downloads.open).unreachable("1.37.3", "amd64") is None


@pytest.mark.parametrize(
    "problem",
    [
        socket.gaierror(-2, "Name or service not known"),
        TimeoutError("timed out"),
        TransferError("HTTP Error 503: Service Unavailable", 503),
    ],
)
def test_unreachable_site_is_reported_with_its_reason(
    tmp_path: Path, downloads: Downloads, problem: OSError
) -> None:
    downloads.down = problem
    blocker = OfficialSite(tmp_path, quiet, downloads.open).unreachable("1.37.3", "amd64")
    assert blocker is not None
    assert str(getattr(problem, "reason", problem)) in blocker


def test_both_sites_must_be_reachable(tmp_path: Path, downloads: Downloads) -> None:
    def only_kubernetes(url: str, timeout: float) -> object:
        if "runc" in url:
            raise ConnectionRefusedError("refused")
        return downloads.open(url, timeout)

    site = OfficialSite(tmp_path, quiet, only_kubernetes)  # type: ignore[arg-type]
    assert "refused" in (site.unreachable("1.37.3", "amd64") or "")


def test_site_that_never_answers_does_not_hold_up_the_build(tmp_path: Path) -> None:
    released = threading.Event()

    def hang(_url: str, _timeout: float) -> object:
        released.wait(30)
        raise OSError("too late")

    site = OfficialSite(tmp_path, quiet, hang)  # type: ignore[arg-type]
    blocker = site.unreachable("1.37.3", "amd64", deadline=0.1)
    assert not released.is_set()
    released.set()
    assert "no answer within" in (blocker or "")


def test_version_that_was_never_released_is_rejected(tmp_path: Path, downloads: Downloads) -> None:
    with pytest.raises(InvalidInput, match=r"v1\.37\.9/.* newest .* 1\.37\.3;"):
        OfficialSite(tmp_path, quiet, downloads.open).unreachable("1.37.9", "amd64")


def test_mirror_serves_every_file_below_the_names_of_the_projects_hosts(
    tmp_path: Path, downloads: Downloads
) -> None:
    downloads.files = {
        url.replace("https://", "https://mirror.test/files/"): content
        for url, content in downloads.files.items()
    }
    site = OfficialSite(tmp_path, quiet, downloads.open, mirror="https://mirror.test/files/")
    assert site.unreachable("1.37.3", "amd64") is None
    assert site.fetch(RUNC).read_bytes() == b"runc"
    assert all(url.startswith("https://mirror.test/files/") for url in downloads.asked)


def test_invalid_mirror_is_rejected_with_the_name_of_the_variable(tmp_path: Path) -> None:
    with pytest.raises(InvalidInput, match=r"^WDRIP_DOWNLOAD_MIRROR: 'mirror\.test'"):
        OfficialSite(tmp_path, quiet, mirror="mirror.test")


def test_file_is_fetched_once_and_verified(tmp_path: Path, downloads: Downloads) -> None:
    site = OfficialSite(tmp_path, quiet, downloads.open)
    assert site.fetch(RUNC).read_bytes() == b"runc"
    assert site.fetch(RUNC).read_bytes() == b"runc"
    assert downloads.asked.count(RUNC.url) == 1


def test_file_with_a_wrong_checksum_is_rejected_and_not_cached(tmp_path: Path, downloads: Downloads) -> None:
    downloads.files[RUNC.url] = b"something else"
    site = OfficialSite(tmp_path, quiet, downloads.open)
    with pytest.raises(PermanentError, match="project published"):
        site.fetch(RUNC)
    downloads.files[RUNC.url] = b"runc"
    assert site.fetch(RUNC).read_bytes() == b"runc"


def test_broken_connection_is_temporary(
    tmp_path: Path, downloads: Downloads, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("wdrip.package.transfer._PAUSES", ())

    def break_off(url: str, timeout: float, _start: int = 0) -> object:
        if url == RUNC.url:
            raise ConnectionResetError("reset by peer")
        return downloads.open(url, timeout)

    with pytest.raises(TemporaryError, match="reset by peer"):
        OfficialSite(tmp_path, quiet, break_off).fetch(RUNC)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    "listing",
    [
        f"{SHA256}\n",
        f"{SHA256}  runc.amd64\n",
        f"{'b' * 64} *runc.arm64\n{SHA256} *runc.amd64\n",
        f"{'b' * 64}  ./runc.amd64.asc\n{SHA256}  ./runc.amd64\n",
    ],
)
def test_published_checksums_come_in_several_forms(listing: str) -> None:
    assert published_checksum(listing, RUNC) == SHA256


@pytest.mark.parametrize(
    "listing",
    ["", "<html>Sign in to this network</html>", f"{SHA256}  runc.arm64\n", f"{'a' * 40}  runc.amd64\n"],
)
def test_listing_without_the_file_is_rejected(listing: str) -> None:
    with pytest.raises(PermanentError, match=r"no sha256 .*runc\.amd64"):
        published_checksum(listing, RUNC)


def test_hash_of_a_download_may_be_sha512() -> None:
    download = Download("https://x.test/f", "https://x.test/f.sha512", "sha512")
    assert published_checksum("c" * 128, download) == "c" * 128


def test_archive_of_another_layout_is_rejected(tmp_path: Path) -> None:
    archive = tmp_path / "a.tar.gz"
    archive.write_bytes(packed({"bin/ctr": Member(b"ctr")}))
    unpack(archive, {"bin/ctr": "ctr"}, tmp_path)
    assert (tmp_path / "ctr").read_bytes() == b"ctr"
    with pytest.raises(PermanentError, match="holds no bin/containerd"):
        unpack(archive, {"bin/ctr": "ctr", "bin/containerd": "containerd"}, tmp_path)


@pytest.mark.parametrize("mirror", ["", "https://mirror.example"])
def test_a_missing_file_is_blamed_on_the_mirror_only_if_there_is_one(tmp_path, mirror):
    def not_found(url, timeout):
        raise TransferError("HTTP Error 404: Not Found", 404)

    with pytest.raises(InvalidInput) as raised:
        OfficialSite(tmp_path, print, not_found, mirror).fetch(RUNC)
    assert (official.MIRROR in raised.value.remedy) == bool(mirror)
