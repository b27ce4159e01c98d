"""What a change does to a cluster, as far as the checks need to know."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Self

from wdrip import names
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.apply.plan import ChangePlan
from wdrip.models.base.version import minor, parse_version
from wdrip.models.change.change import ChangeStage, StageKind
from wdrip.models.cluster.digests import DesiredSpecs
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.observation.cluster import MachineState
from wdrip.models.package import PackageEntry
from wdrip.planning.change.machines import record_after_plan


@dataclass(frozen=True)
class Scope:
    """The cluster as it is, and as the stages leave it."""

    record: ClusterRecord
    target: ClusterConfig
    packages: tuple[PackageEntry, ...] = ()
    """The packages that the masters get, in order."""
    replaces_masters: bool = False
    replaces_workers: bool = False
    all_pools: bool = False
    """True if the worker nodes get other software. Otherwise only pools with a `strategy` are replaced."""
    returns_to: DesiredSpecs | None = None
    """Set on the way back, which leaves the machines alone that the upgrade has not replaced."""

    @classmethod
    def of(cls, record: ClusterRecord, stages: Sequence[ChangeStage]) -> Self:
        templates = [stage.template for stage in stages if stage.template]
        configs = [record.config, *(template.config for template in templates if template.config)]
        software = [template.software for template in templates if template.software]
        packages = {package.key: package for package in software if package != record.software}
        kinds = {stage.kind for stage in stages}
        rolls = StageKind.ROLL_MASTERS in kinds, StageKind.ROLL_POOLS in kinds
        all_pools = bool(packages) or any(template.worker_software for template in templates)
        return cls(record, configs[-1], tuple(packages.values()), *rolls, all_pools)

    @classmethod
    def of_rollback(cls, record: ClusterRecord, plan: ChangePlan) -> Self:
        final = record_after_plan(record, plan)
        return replace(cls.of(record, plan.stages), target=final.config, returns_to=DesiredSpecs.of(final))

    def replaces(self, machine: MachineState, pool: NodePoolSpec | None) -> bool:
        """True if the change replaces the machine. pool: the spec of its pool, if that is rolled out."""
        specs, tag = self.returns_to, machine.spec
        if machine.role == names.ROLE_MASTER:
            return self.replaces_masters and (specs is None or specs.is_master_outdated(tag))
        if pool is None or specs is None:
            return pool is not None
        return specs.is_behind_cluster(tag, pool) if pool.strategy else specs.is_behind_version(tag)

    @property
    def versions(self) -> list[str]:
        """The Kubernetes version of each package, e.g. `1.37.3`; the present one if there is no package."""
        present = self.record.kubernetes_version.removeprefix("v")
        return [package.versions.kubernetes for package in self.packages] or [present]

    @property
    def version(self) -> str:
        """The Kubernetes version at the end."""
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
