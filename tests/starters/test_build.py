"""`wdrip build`: what is rejected before anything is downloaded, and with which exit code."""

from pathlib import Path

import pytest

from starters import build
from tests.world.examples import ACCESS
from wdrip.package import NEWEST_VERSION
from wdrip.package.build import BuiltPackage


@pytest.fixture
def builds(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> list[tuple[str, str | None]]:
    """The version and source of each call to the package builder, which builds nothing."""
    requests: list[tuple[str, str | None]] = []

    def build_package(_cache: Path, version: str, _report: object, source: str | None = None) -> BuiltPackage:
        requests.append((version, source))
        return BuiltPackage(tmp_path / "package.tar.gz", None, 0, "")  # type: ignore[arg-type]

    monkeypatch.setenv("WDRIP_CACHE", str(tmp_path))
    monkeypatch.setattr("wdrip.package.build.build_package", build_package)
    return requests


@pytest.mark.parametrize("option", ["--kubernetes", "--version"])
def test_version_option_has_two_names(option: str, builds: list[tuple[str, str | None]]) -> None:
    assert build.main([option, "1.37.3", "--from", "modules"]) == 0
    assert builds == [("1.37.3", "modules")]


def test_default_is_the_newest_version_from_any_source(
    builds: list[tuple[str, str | None]], capsys: pytest.CaptureFixture[str]
) -> None:
    assert build.main([]) == 0
    assert builds == [(NEWEST_VERSION, None)]
    assert capsys.readouterr().out.strip().endswith("package.tar.gz")


def test_bucket_access_is_checked_before_the_build(
    builds: list[tuple[str, str | None]],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    access = tmp_path / "config"
    monkeypatch.setenv("WDRIP_CONFIG", str(access))
    assert build.main(["--upload"]) == 2
    access.write_text(
        ACCESS.replace("region:", "endpoints: {oss: 'http://127.0.0.1:1'}\n      region:"), encoding="utf-8"
    )
    assert build.main(["--upload"]) == 2
    assert "127.0.0.1:1 cannot be reached" in capsys.readouterr().err
    assert builds == []


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        (["--kubernetes", "latest"], "--kubernetes: 'latest' is not a Kubernetes version"),
        (["--kubernetes", "1.28.3"], "choose one of 1.20, 1.34, 1.35, 1.36, 1.37"),
        (
            ["--kubernetes", "1.37.3", "--from", "distribution"],
            "--from: distribution: no Kubernetes 1.37.3; there is",
        ),
        (
            ["--kubernetes", "1.20.2", "--from", "modules"],
            "--from: modules: no Kubernetes 1.20.2; there are 1.34",
        ),
        (["--addon", "metrics-server", "--kubernetes", "1.37.3"], "--addon: an add-on has one package"),
        (["--addon", "network-policy"], "--addon: network-policy has no package of its own; upload the"),
        (["--from", "elsewhere"], "'elsewhere' is not one of 'official', 'modules', 'distribution'"),
    ],
)
def test_unavailable_package_is_rejected_and_leaves_no_cache(
    arguments: list[str],
    problem: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setenv("WDRIP_CACHE", str(tmp_path / "cache"))
    assert build.main(arguments) == 2
    out, err = capsys.readouterr()
    assert problem in err
    assert out == ""
    assert not (tmp_path / "cache").exists()
