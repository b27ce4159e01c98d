"""The three sources of a package, and which of them is used.

The package always has the requested version: a source that lacks it is not used.
"""

import os
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import get_args

from wdrip.errors import InvalidInput, TemporaryError
from wdrip.models.package import ARCHITECTURE
from wdrip.package import from_distribution, from_modules, from_official, kubernetes_source
from wdrip.package.components import Components, Source
from wdrip.package.host import explain_unsuitable_host
from wdrip.package.official import MIRROR, PATIENT_DEADLINE, REACH_DEADLINE, OfficialSite
from wdrip.package.store import Report
from wdrip.package.versions import minor_of

SOURCES: tuple[Source, ...] = get_args(Source)
"""In the order in which they are tried."""

_PROBE_PAUSES = (1.0, 2.0)
"""Seconds between attempts to reach the official downloads, when no other source may be used."""


@dataclass(frozen=True)
class Sources:
    """Collects the parts of a package. Tests replace what reaches the network or builds."""

    cache: Path
    report: Report
    site: OfficialSite
    build_modules: Callable[[Path, str, Report], Components] = from_modules.collect
    build_distribution: Callable[[Path, Report], Components] = from_distribution.collect

    def choose(self, version: str, requested: Source | None) -> Source:
        """Choose and report the source for a version.

        Raises InvalidInput if the requested source lacks the version or cannot build on this host, or all do
        if none is requested. Raises TemporaryError if the requested source is unreachable, or the only
        one that this host can use.
        """
        if requested is None and explain_unsuitable_host(needs_debian=True):
            requested = "official"
        if requested is not None:
            self._require(version, requested)
            self.report(f"Kubernetes {version}: {self._describe_source(requested)}")
            return requested
        obstacles = {}
        for source in SOURCES:
            obstacle = self._find_obstacle(version, source)
            if obstacle is None:
                self.report(f"Kubernetes {version}: {self._describe_source(source)}")
                return source
            obstacles[source] = obstacle
            self.report(f"not from {source}: {obstacle}")
        reasons = "; ".join(f"{source}: {obstacle}" for source, obstacle in obstacles.items())
        raise InvalidInput(
            "--kubernetes",
            f"Kubernetes {version} is not available ({reasons})",
            f"choose a version that one of these sources has, or name a mirror with {MIRROR}",
        )

    def collect(self, version: str, source: Source) -> Components:
        """Return the parts from that source. Raises the source's own errors."""
        if source == "official":
            return from_official.collect(self.cache, version, self.site, self.report)
        if source == "modules":
            return self.build_modules(self.cache, version, self.report)
        return self.build_distribution(self.cache, self.report)

    def _require(self, version: str, source: Source) -> None:
        if source == "official":
            self._reach_official(version)
            return
        obstacle = _explain_missing_version(version, source)
        if obstacle is not None:
            raise InvalidInput("--from", f"{source}: {obstacle}", "choose one of these, or another --from")
        if obstacle := explain_unsuitable_host(needs_debian=True):
            raise InvalidInput(
                "--from", f"{source}: {obstacle}", "use --from official, which needs only Python"
            )

    def _reach_official(self, version: str) -> None:
        pauses = list(_PROBE_PAUSES)
        while obstacle := self.site.unreachable(version, ARCHITECTURE, PATIENT_DEADLINE):
            if not pauses:
                remedy = f"name a mirror with {MIRROR}, or choose another --from"
                if explain_unsuitable_host(needs_debian=True):
                    remedy = f"or name a mirror with {MIRROR}"
                raise TemporaryError(
                    f"the official downloads cannot be reached ({obstacle}); run it again, {remedy}"
                )
            self.report(f"{obstacle}; retrying")
            time.sleep(pauses.pop(0))

    def _find_obstacle(self, version: str, source: Source) -> str | None:
        if source != "official":
            return _explain_missing_version(version, source)
        try:
            obstacle = self.site.unreachable(version, ARCHITECTURE, REACH_DEADLINE)
        except InvalidInput as error:
            return error.problem
        return None if obstacle is None else f"cannot be reached ({obstacle})"

    def _describe_source(self, source: Source) -> str:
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


def _explain_missing_version(version: str, source: Source) -> str | None:
    """Return why a source cannot build this version, and which it can; None if it may be able to."""
    if source == "modules":
        known = minor_of(version) in from_modules.MINORS
        return None if known else f"no Kubernetes {version}; there are {', '.join(from_modules.MINORS)}"
    known = version == kubernetes_source.VERSION
    return None if known else f"no Kubernetes {version}; there is {kubernetes_source.VERSION}"
