"""The three sources of a package, and which of them is used.

The package always has the requested version: a source that lacks it is not used.
"""

import os
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import get_args

from wdrip.errors import InvalidInput, TemporaryError
from wdrip.package import from_distribution, from_modules, from_official, kubernetes_source
from wdrip.package.components import ARCHITECTURE, Components, Source
from wdrip.package.official import MIRROR, PATIENT_DEADLINE, REACH_DEADLINE, OfficialSite
from wdrip.package.store import Report
from wdrip.package.versions import listed, minor_of

SOURCES: tuple[Source, ...] = get_args(Source)
"""In the order in which they are tried."""


@dataclass(frozen=True)
class Sources:
    """Collects the parts of a package. Tests replace what reaches the network or builds."""

    cache: Path
    report: Report
    site: OfficialSite
    build_modules: Callable[[Path, str, Report], Components] = from_modules.collect
    build_distribution: Callable[[Path, Report], Components] = from_distribution.collect

    def choose(self, version: str, wanted: Source | None) -> Source:
        """The source to use for a version; it is also reported.

        Raises InvalidInput when the wanted source, or without one every source, does not have it;
        TemporaryError when the wanted one cannot be reached.
        """
        if wanted is not None:
            self._require(version, wanted)
            self.report(f"Kubernetes {version}: {self._described(wanted)}")
            return wanted
        obstacles = {}
        for source in SOURCES:
            obstacle = self._obstacle(version, source)
            if obstacle is None:
                self.report(f"Kubernetes {version}: {self._described(source)}")
                return source
            obstacles[source] = obstacle
            self.report(f"not from {source}: {obstacle}")
        reasons = "; ".join(f"{source}: {obstacle}" for source, obstacle in obstacles.items())
        raise InvalidInput(
            "--kubernetes",
            f"Kubernetes {version} is not available ({reasons})",
            "choose a version that one of these sources has",
        )

    def collect(self, version: str, source: Source) -> Components:
        """The parts from that source. Raises the source's own errors."""
        if source == "official":
            return from_official.collect(self.cache, version, self.site, self.report)
        if source == "modules":
            return self.build_modules(self.cache, version, self.report)
        return self.build_distribution(self.cache, self.report)

    def _require(self, version: str, source: Source) -> None:
        if source == "official":
            obstacle = self.site.unreachable(version, ARCHITECTURE, PATIENT_DEADLINE)
            if obstacle is not None:
                raise TemporaryError(
                    f"the official downloads cannot be reached ({obstacle}); run it again, name a mirror "
                    f"with {MIRROR}, or choose another --from"
                )
            return
        obstacle = _lacks(version, source)
        if obstacle is not None:
            raise InvalidInput("--from", f"{source}: {obstacle}", "choose one of these, or another --from")

    def _obstacle(self, version: str, source: Source) -> str | None:
        if source != "official":
            return _lacks(version, source)
        try:
            obstacle = self.site.unreachable(version, ARCHITECTURE, REACH_DEADLINE)
        except InvalidInput as refused:
            return refused.problem
        return None if obstacle is None else f"cannot be reached ({obstacle})"

    def _described(self, source: Source) -> str:
        if source == "official":
            return "from the official downloads; about a minute on a fast connection"
        if source == "modules":
            minutes = from_modules.estimate_minutes()
            return (
                "built from published Go modules; about "
                f"{minutes} minutes the first time on these {os.cpu_count()} cores when nothing else runs"
            )
        minutes = from_distribution.estimate_minutes()
        return f"built from the distribution's source; about {minutes} minutes the first time"


def _lacks(version: str, source: Source) -> str | None:
    """Why a source that builds does not have a version, with those that it has; None when it may have it."""
    if source == "modules":
        known = minor_of(version) in from_modules.MINORS
        return None if known else f"no Kubernetes {version}; there are {listed(from_modules.MINORS)}"
    known = version == kubernetes_source.VERSION
    return None if known else f"no Kubernetes {version}; there is {kubernetes_source.VERSION}"
