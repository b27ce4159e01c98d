"""Describes a change for the preflight checks: its target, its versions and the machines that it replaces."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Self

from wdrip.models.base.version import minor, parse_version
from wdrip.models.change.plan import ChangePlan
from wdrip.models.change_state.change import ChangeStage, StageKind
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.package import PackageEntry
from wdrip.planning.change.machines import PlannedRollouts
from wdrip.planning.pools.outdated import is_upgrade_stage


@dataclass(frozen=True)
class Scope:
    """The cluster before and after a change."""

    record: ClusterRecord
    rollouts: PlannedRollouts
    packages: tuple[PackageEntry, ...] = ()
    """The packages that the masters are upgraded to, in order."""
    is_rollback: bool = False

    @classmethod
    def of(cls, record: ClusterRecord, stages: Sequence[ChangeStage]) -> Self:
        software = [stage.template.software for stage in stages if stage.template]
        packages = {package.key: package for package in software if package and package != record.software}
        return cls(record, PlannedRollouts.of(record, stages), tuple(packages.values()))

    @classmethod
    def of_rollback(cls, record: ClusterRecord, plan: ChangePlan) -> Self:
        return cls(record, PlannedRollouts.of(record, plan.stages, plan.template), is_rollback=True)

    @property
    def target(self) -> ClusterConfig:
        """The configuration after the change."""
        return self.rollouts.final.config

    @property
    def replaces_masters(self) -> bool:
        return self.rollouts.includes(StageKind.ROLL_MASTERS)

    @property
    def replaces_workers(self) -> bool:
        return self.rollouts.includes(StageKind.ROLL_POOLS)

    @property
    def switches_proxy(self) -> bool:
        return self.target.network.mode != self.record.config.network.mode

    @property
    def all_pools(self) -> bool:
        """True if the change applies even to pools that have opted out, because it switches the package."""
        return any(is_upgrade_stage(stage) for stage, _ in self.rollouts.stages)

    @property
    def versions(self) -> list[str]:
        """The Kubernetes version of each package, e.g. `1.37.3`; the present one if there is no package."""
        present = self.record.kubernetes_version.removeprefix("v")
        return [package.versions.kubernetes for package in self.packages] or [present]

    @property
    def version(self) -> str:
        """The Kubernetes version after the change."""
        return self.versions[-1]

    @property
    def replaces_machines(self) -> bool:
        return self.replaces_masters or self.replaces_workers

    @property
    def is_upgrade(self) -> bool:
        """True if the masters get a newer Kubernetes."""
        return parse_version(self.version) > parse_version(self.record.kubernetes_version)

    @property
    def raises_minor(self) -> bool:
        return minor(self.version) > minor(self.record.kubernetes_version)
