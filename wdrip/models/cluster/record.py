"""A cluster's record: its entry in the bucket's index."""

from datetime import datetime
from typing import Annotated

from pydantic import AfterValidator, BaseModel, ConfigDict, Field, WrapSerializer, model_validator

from wdrip import names
from wdrip.models.base.stored import STORAGE_FORMAT, Stored, StoredEnum
from wdrip.models.base.text import Text
from wdrip.models.change_state.change import Change, StageKind
from wdrip.models.change_state.manifests import ManifestsState
from wdrip.models.change_state.proxy_switch import ProxySwitch
from wdrip.models.change_state.rotation import Rotation
from wdrip.models.change_state.template import Template, Transition, UntaggedSpecs
from wdrip.models.change_state.way_back import WayBack
from wdrip.models.cluster.reference import ClusterRef
from wdrip.models.cluster.revision import Revision
from wdrip.models.cluster.settings import SETTING_FIELDS
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.network import Network
from wdrip.models.migrations.record import migrate_record
from wdrip.models.package import PackageEntry
from wdrip.models.reconcile.pause import Pause

MAX_NOTES = 20


def _limit_notes(notes: list[str]) -> list[str]:
    return notes[-MAX_NOTES:]


Notes = Annotated[
    list[Text], AfterValidator(_limit_notes), WrapSerializer(lambda notes, write: write(_limit_notes(notes)))
]
"""Messages for the user, oldest first. The oldest are dropped if there are too many."""


class Phase(StoredEnum):
    """Where a cluster is in its life cycle."""

    PENDING = "Pending"
    CREATING = "Creating"
    RUNNING = "Running"
    RECOVERING = "Recovering"
    DELETING = "Deleting"
    FAILED = "Failed"
    DELETED = "Deleted"


class Endpoints(Stored):
    """Addresses of the API server, without scheme or port."""

    public: str = ""
    private: str = ""

    @property
    def address(self) -> str:
        """Where Temporal workers and users connect: the public address, if the cluster has one."""
        return self.public or self.private


class MachineRecord(Stored):
    """A machine as the cluster's record lists it. For an observed machine, see `MachineState`."""

    instance_id: str
    private_ip: str
    zone_id: str
    role: str
    data_disks: int = 0
    """The number of data disks with which it was launched."""

    @property
    def node_name(self) -> str:
        """The name of the machine's Node and of its etcd member."""
        return names.node_name(self.private_ip, self.instance_id)


class Versions(Stored):
    """Versions of the software on the machines, requested or actual."""

    kubernetes: str
    etcd: str
    runtime: str

    @classmethod
    def of_config(cls, config: ClusterConfig) -> "Versions":
        runtime = f"{config.runtime.name} {config.runtime.version}"
        return cls(kubernetes=config.kubernetes.version, etcd=config.etcd.version, runtime=runtime)

    @classmethod
    def of_package(cls, package: PackageEntry) -> "Versions":
        versions = package.versions
        runtime = f"containerd {versions.containerd}"
        return cls(kubernetes=f"v{versions.kubernetes}", etcd=f"v{versions.etcd}", runtime=runtime)


def _changed_versions(old: Versions, new: Versions) -> dict[str, str]:
    """Return the versions in `new` that differ from those in `old`, by field name."""
    return {name: version for name, version in new if version != getattr(old, name, None)}


class ClusterKey(BaseModel):
    """Identifies a managed cluster to an activity, which reads the record from the bucket itself."""

    model_config = ConfigDict(extra="ignore", frozen=True)

    name: str
    uid: str
    provider: str
    """Provider key in the worker's configuration. That provider's bucket has the record."""
    epoch: int = 0
    """The calling workflow's epoch (see `Owner`): a higher one in the record means that the cluster was taken
    over. 0 means that the caller only reads, and ownership is not checked."""
    as_of: datetime | None = None
    """The latest `ClusterRecord.updated` that the caller knows; older records are stale. None: any."""
    revision: Revision = Revision()
    """The revision of the caller's copy of the record."""

    @property
    def any_copy(self) -> "ClusterKey":
        """The same key, but it also accepts a stale record."""
        return self.model_copy(update={"as_of": None})


class ClusterRecord(Stored):
    """The index entry `wdrip/clusters/<name>.json`: everything about a cluster that is not a secret."""

    name: str
    uid: str
    """Distinguishes clusters of the same name, and is part of every client token."""
    epoch: int = 1
    """The epoch of the workflow that manages the cluster."""
    revision: Revision = Revision()
    """The workflow's latest write. A pass that updates the list of machines leaves it unchanged."""
    provider: str
    region: str
    phase: Phase
    config: ClusterConfig
    asked: Versions
    actual: Versions | None = None
    package: str = ""
    """Name of the software package that the machines run."""
    software: PackageEntry | None = None
    """The masters' exact package, since another can be uploaded under its name. None in old records."""
    addon_packages: list[str] = Field(default_factory=list)
    """Package names of the optional add-ons. Every machine gets their images."""
    stack_id: str = ""
    vpc_id: str = ""
    security_group_id: str = ""
    """Set only in an existing VPC, where it distinguishes the cluster's machines from others."""
    endpoints: Endpoints = Field(default_factory=Endpoints)
    machines: list[MachineRecord] = Field(default_factory=list)
    created: datetime
    updated: datetime
    notes: Notes = Field(default_factory=list)
    """E.g. that the nearest available version is used instead of the requested one."""
    pause: Pause | None = None
    """None unless the cluster is paused."""
    change: Change | None = None
    """The running change, or the last one."""
    worker_software: PackageEntry | None = None
    """The package of new worker nodes while they are behind the masters."""
    transition: Transition | None = None
    untagged: UntaggedSpecs | None = None
    """The digests assumed for untagged machines. None until the first change: they are up to date."""
    first_zones: list[str] = Field(default_factory=list)
    """The zones with which the stack was created. Empty until the first change."""
    way_back: WayBack | None = None
    """What a rollback of the last upgrade needs."""
    proxy_switch: ProxySwitch | None = None
    """None until the first change of `network.mode`."""
    rotation: Rotation | None = None
    """None until the CAs and keys are rotated for the first time."""
    manifests: ManifestsState | None = None
    """None until manifests are applied, and in a cluster of wdrip 0.6.0 or earlier."""
    format: int = STORAGE_FORMAT

    _migrate = model_validator(mode="before")(migrate_record)

    @property
    def stage_kind(self) -> StageKind | None:
        """The kind of the running stage; None unless a change runs."""
        stage = self.change.stage if self.change else None
        return stage.kind if stage else None

    @property
    def manifests_failure(self) -> str:
        """Which of the user's manifests are not applied, with the remedy; empty if all are."""
        return self.manifests.describe_failure(self.name) if self.manifests else ""

    @property
    def switched_proxy_mode(self) -> str:
        """`network.mode` if a change has set it; otherwise empty, since a create may fall back to another."""
        mode = self.config.network.mode
        return mode if self.proxy_switch and self.proxy_switch.mode == mode else ""

    @property
    def has_unsettled_proxy(self) -> bool:
        """True if the stage SettleProxyMode must still run."""
        return self.proxy_switch is not None and not self.proxy_switch.settled

    @property
    def reads_encrypted(self) -> bool:
        """True if new masters need the key for Secrets at rest."""
        return self.config.kubernetes.encrypt_secrets or (self.transition or Transition()).reads_encrypted

    @property
    def template(self) -> Template:
        """The current template for new machines."""
        return Template(
            config=self.config,
            software=self.software,
            worker_software=self.worker_software or self.software,
            addon_packages=self.addon_packages,
            transition=self.transition or Transition(),
        )

    def with_template(self, template: Template | None) -> "ClusterRecord":
        """Return the record with the template applied, except the config fields in SETTING_FIELDS."""
        if template is None:
            return self
        update: dict[str, object] = {"asked": self._requested_versions(template)}
        if config := template.config:
            settings = {name: getattr(self.config, name) for name in SETTING_FIELDS}
            update["config"] = config.model_copy(update=settings)  # type: ignore[computed-keys]
        if software := template.software:
            update |= {
                "software": software,
                "package": software.name,
                "actual": Versions.of_package(software),
            }
        if template.addon_packages is not None:
            update["addon_packages"] = template.addon_packages
        if template.transition is not None:
            update["transition"] = None if template.transition == Transition() else template.transition
        workers = template.worker_software or self.worker_software
        # The worker nodes' package is stored only while it differs from the masters'.
        update["worker_software"] = None if workers == (software or self.software) else workers
        return self.model_copy(update=update)

    def _requested_versions(self, template: Template) -> Versions:
        """Return the versions that count as requested once the template is applied.

        A version changes only if the template's package or config changes it. If both do, the config wins.
        """
        asked = self.asked
        if template.software and self.actual:
            changed = _changed_versions(self.actual, Versions.of_package(template.software))
            asked = asked.model_copy(update=changed)  # type: ignore[computed-keys]
        if template.config:
            changed = _changed_versions(Versions.of_config(self.config), Versions.of_config(template.config))
            asked = asked.model_copy(update=changed)  # type: ignore[computed-keys]
        return asked

    @property
    def kubernetes_version(self) -> str:
        """The version on the machines, e.g. `v1.20.4`; the requested one until a package is chosen."""
        return f"v{(self.actual or self.asked).kubernetes.removeprefix('v')}"

    @property
    def key(self) -> ClusterKey:
        """The key with which activities read this record, or a newer one."""
        return ClusterKey(
            name=self.name,
            uid=self.uid,
            provider=self.provider,
            epoch=self.epoch,
            as_of=self.updated,
            revision=self.revision,
        )

    def includes(self, stored: "ClusterRecord") -> bool:
        """True if the workflow that has this copy knows all that the bucket's record says."""
        if stored.revision.number or self.revision.number:
            return self.revision.includes(stored.revision)
        # Neither has a revision, as in 0.6.0. Only the time and the content can tell.
        by_passes = {"machines", "pause", "updated"}
        is_same = stored.model_dump(exclude=by_passes) == self.model_dump(exclude=by_passes)
        return is_same or stored.updated <= self.updated

    def pause_at(self, now: datetime) -> Pause | None:
        """Return the pause unless it has expired. Use it only for display: the workflow ends a pause."""
        return self.pause if self.pause is not None and now < self.pause.until else None

    def with_network(self, network: Network | None) -> "ClusterRecord":
        """Return the record with these pod and Service network settings; unchanged for None."""
        if network is None:
            return self
        return self.model_copy(update={"config": self.config.model_copy(update={"network": network})})

    @property
    def without_workers(self) -> "ClusterRecord":
        """The record with only the masters, so that a workflow's copy does not grow with the cluster."""
        masters = [machine for machine in self.machines if machine.role == names.ROLE_MASTER]
        return self.model_copy(update={"machines": masters})

    def with_workers_of(self, index: "ClusterRecord") -> "ClusterRecord":
        """Return this record with the worker nodes added from `index`, the record in the bucket."""
        by_id = {machine.instance_id: machine for machine in self.machines}
        # Keep the stored order. This record's entries win, and masters that it lacks are dropped.
        merged = [
            by_id.pop(machine.instance_id, machine)
            for machine in index.machines
            if machine.instance_id in by_id or machine.role != names.ROLE_MASTER
        ]
        return self.model_copy(update={"machines": [*merged, *by_id.values()]})

    def ref(self, bucket: str = "") -> ClusterRef:
        """Return a reference to this cluster. The record does not contain the name of its `bucket`."""
        return ClusterRef(uid=self.uid, provider=self.provider, region=self.region, bucket=bucket)


class NewerRecord(BaseModel):
    """What an activity has found in the bucket, if that is newer than its input."""

    known: ClusterKey
    """From the activity's input."""
    stored: ClusterRecord | None
    """Without the worker nodes; None if the cluster has been deleted."""


class InfrastructureOutputs(BaseModel):
    """Outputs of the cluster's ROS stack, for later steps."""

    stack_id: str
    vpc_id: str
    vswitch_ids: dict[str, str]
    """Zone id to vSwitch id."""
    security_group_id: str
    public_endpoint: str
    private_endpoint: str
    master_role: str
    worker_role: str
    deployment_set_id: str = ""
