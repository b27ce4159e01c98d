"""The choice of a package's source: it is reported, and always has the requested version."""

from pathlib import Path

import pytest

from tests.wdrip.package.downloads import Downloads
from wdrip.errors import InvalidInput, TemporaryError
from wdrip.package.build import build_package
from wdrip.package.components import Components, Source
from wdrip.package.official import REACH_DEADLINE, OfficialSite
from wdrip.package.sources import Sources
from wdrip.package.store import Report


class TakenError(Exception):
    """A source was taken that builds; the test needs no package."""


def from_modules(_cache: Path, version: str, _report: Report) -> Components:
    raise TakenError(f"modules {version}")


def from_distribution(_cache: Path, _report: Report) -> Components:
    raise TakenError("distribution")


class Packages:
    def __init__(self, cache: Path) -> None:
        self.cache = cache
        self.downloads = Downloads()
        self.said: list[str] = []

    def take(self, version: str, source: Source | None = None) -> None:
        site = OfficialSite(self.cache, self.said.append, self.downloads.open)
        sources = Sources(self.cache, self.said.append, site, from_modules, from_distribution)
        build_package(self.cache, version, self.said.append, source, sources)


@pytest.fixture
def packages(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Packages:
    monkeypatch.setattr("wdrip.package.sources._PROBE_PAUSES", (0, 0))
    return Packages(tmp_path)


@pytest.fixture
def offline(packages: Packages) -> Packages:
    packages.downloads.down = ConnectionRefusedError("refused")
    return packages


def test_official_downloads_come_first_when_they_can_be_reached(packages: Packages) -> None:
    packages.take("1.37.3")
    assert "1.37.3: from the official" in packages.said[0]


@pytest.mark.parametrize("version", ["1.34.4", "1.35.4", "1.36.3", "1.37.3"])
def test_without_official_downloads_the_version_is_built_from_modules_and_reported(
    offline: Packages, version: str
) -> None:
    with pytest.raises(TakenError, match=f"^modules {version}$"):
        offline.take(version)
    assert "not from official" in offline.said[0]
    assert "refused" in offline.said[0]
    assert version in offline.said[1]
    assert "Go modules" in offline.said[1]


def test_without_official_downloads_1_20_2_is_built_from_the_distribution(offline: Packages) -> None:
    with pytest.raises(TakenError, match="distribution"):
        offline.take("1.20.2")
    assert offline.said[1].startswith("not from modules")
    assert "1.34, 1.35, 1.36, 1.37" in offline.said[1]


def test_version_that_no_source_has_is_rejected_naming_what_each_has(offline: Packages) -> None:
    with pytest.raises(InvalidInput) as refused:
        offline.take("1.20.4")
    assert refused.value.field == "--kubernetes"
    sources = r"1\.20\.4 .*official: cannot.*modules: .*1\.34, 1\.35, 1\.36, 1\.37.*distribution: .*1\.20\.2"
    refused.match(sources)


@pytest.mark.parametrize(
    ("version", "source", "there"),
    [
        ("1.37.3", "distribution", "there is 1.20.2"),
        ("1.20.3", "distribution", "there is 1.20.2"),
        ("1.20.2", "modules", "there are 1.34, 1.35, 1.36, 1.37"),
    ],
)
def test_version_that_the_requested_source_lacks_is_rejected_naming_what_it_has(
    packages: Packages, version: str, source: Source, there: str
) -> None:
    with pytest.raises(InvalidInput, match=rf"^--from: {source}: no Kubernetes {version}; {there};"):
        packages.take(version, source)
    assert packages.downloads.asked == []


def test_requested_source_is_used_even_if_an_earlier_one_is_available(packages: Packages) -> None:
    with pytest.raises(TakenError, match=r"modules 1\.37\.3"):
        packages.take("1.37.3", "modules")
    assert packages.downloads.asked == []


def test_unreachable_requested_official_source_has_no_fallback(
    offline: Packages,
) -> None:
    with pytest.raises(TemporaryError, match=r"cannot be reached .*refused.*WDRIP_DOWNLOAD_MIRROR.*--from"):
        offline.take("1.37.3", "official")


def test_patch_that_was_never_released_is_rejected_by_the_official_source_with_the_newest(
    packages: Packages,
) -> None:
    with pytest.raises(InvalidInput, match=r"newest .* 1\.37\.3"):
        packages.take("1.37.9", "official")


@pytest.mark.parametrize("source", [None, "official", "modules", "distribution"])
def test_unknown_minor_version_is_rejected_with_those_that_are_known(
    packages: Packages, source: Source | None
) -> None:
    with pytest.raises(InvalidInput, match=r"1\.28\.1 .* 1\.20, 1\.34, 1\.35, 1\.36, 1\.37"):
        packages.take("1.28.1", source)
    assert packages.downloads.asked == []


def test_cached_package_is_used_without_network_and_reported(packages: Packages) -> None:
    packages.take("1.37.3")
    packages.downloads.asked.clear()
    packages.said.clear()
    packages.take("1.37.3")
    (note,) = packages.said
    assert all(word in note for word in ("1.37.3", "cache", "official"))
    assert packages.downloads.asked == []


def test_requested_source_ignores_cached_packages_of_other_sources(packages: Packages) -> None:
    packages.take("1.37.3")
    with pytest.raises(TakenError):
        packages.take("1.37.3", "modules")


@pytest.mark.parametrize(("version", "source"), [("1.37.3", "modules"), ("1.20.2", "distribution")])
@pytest.mark.parametrize(
    ("function", "answer", "cause"),
    [
        ("platform.system", "Darwin", "is Darwin"),
        ("platform.machine", "aarch64", "is Linux on aarch64"),
        ("shutil.which", None, "has no apt-get"),
    ],
)
def test_unsuitable_host_builds_nothing_from_source(
    offline, monkeypatch, version, source, function, answer, cause
):
    monkeypatch.setattr(function, lambda *_: answer)
    with pytest.raises(InvalidInput, match=f"^--from: .*Debian 12 on amd64.*{cause}.*--from official"):
        offline.take(version, source)
    with pytest.raises(TemporaryError, match=r"refused.*run it again.*WDRIP_DOWNLOAD_MIRROR$"):
        offline.take(version)


def test_host_without_another_source_waits_for_a_slow_site(packages, monkeypatch):
    answer = packages.downloads.open

    def answer_slowly(url, timeout, *start):
        if timeout <= REACH_DEADLINE:
            raise TimeoutError
        return answer(url, timeout, *start)

    monkeypatch.setattr("platform.system", lambda: "Darwin")
    packages.downloads.open = answer_slowly
    packages.take("1.37.3")
    assert "from the official" in packages.said[0]


@pytest.mark.parametrize("source", [None, "official"])
def test_reset_of_the_first_connection_is_retried(packages, monkeypatch, source):
    answer, resets = packages.downloads.open, [ConnectionResetError("reset")]

    def reset_once(url, *others):
        if "runc" in url and resets:
            raise resets.pop()
        return answer(url, *others)

    monkeypatch.setattr("platform.system", lambda: "Darwin")
    packages.downloads.open = reset_once
    packages.take("1.37.3", source)
    assert "reset; retrying" in packages.said[0]
