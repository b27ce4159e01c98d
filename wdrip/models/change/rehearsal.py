"""Rehearsals, which test a Kubernetes version on a cluster's backup before the cluster is upgraded."""

from dataclasses import dataclass, field
from typing import Annotated

from pydantic import AfterValidator, AwareDatetime, BaseModel, ConfigDict

from wdrip.models.backup.requests import BackupRequest
from wdrip.models.base.text import Text
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.package import PackageEntry

MAX_FINDINGS = 20
"""The maximum length of each list in a report."""


def _limit_findings(findings: tuple[str, ...]) -> tuple[str, ...]:
    if len(findings) <= MAX_FINDINGS:
        return findings
    return (*findings[: MAX_FINDINGS - 1], f"and {len(findings) - MAX_FINDINGS + 1} more")


Findings = Annotated[tuple[Text, ...], AfterValidator(_limit_findings)]


class RehearsalRequest(BackupRequest):
    """Input of the `Rehearse` workflow."""

    # Keep unknown fields, so that the workflow can reject a misspelled `config` instead of ignoring it.
    model_config = ConfigDict(extra="allow")

    package: PackageEntry
    """The version to rehearse, as the bucket's package index lists it."""
    config: ClusterConfig | None = None
    """The configuration that the cluster will have with that version; None for the present one."""


class RehearsalReport(BaseModel):
    """The result of the `Rehearse` workflow."""

    model_config = ConfigDict(frozen=True)

    date: str
    """The date of the backup that was used."""
    old_version: str
    new_version: str
    finished_at: AwareDatetime
    started: Findings = ()
    """The new version's components that started."""
    objects: int = 0
    """How many objects the new API server read."""
    failures: Findings = ()
    """What would break in the upgrade."""
    warnings: Findings = ()
    """Problems that do not block the upgrade, such as API versions that clients can no longer use."""
    not_rehearsed: Findings = ()
    """What a sandbox cannot test, such as everything that needs a webhook."""
    recovery_seconds: float | None = None
    """How long the test rollback took to recover the backup with the old version; None if it did not."""

    @property
    def passed(self) -> bool:
        return not self.failures

    @property
    def failure(self) -> str:
        """The first failure, and whether there are others; empty if the rehearsal passed."""
        more = " (and more)" if len(self.failures) > 1 else ""
        return f"{self.failures[0]}{more}" if self.failures else ""

    @property
    def summary(self) -> str:
        subject = f"the rehearsal of Kubernetes {self.new_version}"
        if self.failures:
            return f"{subject} failed: {self.failure}"
        return (
            f"{subject} passed with backup {self.date}: objects read: {self.objects}, "
            f"warnings: {len(self.warnings)}, not rehearsed: {len(self.not_rehearsed)}"
        )


@dataclass
class ApiInventory:
    """What one Kubernetes version serves from a backup. Resources have names such as `deployments.apps`."""

    version: str
    components: dict[str, str] = field(default_factory=dict)
    """Each component's startup error; empty if it started. A pool's kubelet is `kubelet/POOL`."""
    served: dict[str, set[str]] = field(default_factory=dict)
    """The API versions of each resource that can be listed. Empty if the API server did not start."""
    unreadable: dict[str, str] = field(default_factory=dict)
    """The API server's error by resource."""
    keys: dict[str, int] = field(default_factory=dict)
    """The number of etcd's keys by their prefix below /registry, e.g. `minions` or `example.com/widgets`."""
    conversions: dict[str, str] = field(default_factory=dict)
    """The conversion strategy of each CRD."""
    aggregated: list[str] = field(default_factory=list)
    """API versions that a Service of the cluster serves."""
    admission: list[str] = field(default_factory=list)
    """The names of the admission webhooks' configurations."""
