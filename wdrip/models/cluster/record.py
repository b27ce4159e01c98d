"""A cluster: what was asked for, its state, and the inputs and answers of its workflow."""

from datetime import datetime
from enum import StrEnum
from typing import Annotated

from pydantic import (
    AfterValidator,
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    PlainSerializer,
    WrapSerializer,
)

from wdrip import names
from wdrip.models.base.parsing import validate_as_user_input
from wdrip.models.base.stored import Stored, StoredEnum
from wdrip.models.base.text import Text
from wdrip.models.cluster.reference import ClusterRef, Place
from wdrip.models.config.cluster import ClusterConfig, Network
from wdrip.models.config.quorum_loss import APPROVAL_NEEDED
from wdrip.models.package import PackageEntry
from wdrip.models.reconcile.decision import NO_MASTER_SET, REFUSED, REPLICAS_REFUSED, STRAY_MACHINES

_A_PERSONS = frozenset(
    {APPROVAL_NEEDED, NO_MASTER_SET, REFUSED, REPLICAS_REFUSED, STRAY_MACHINES, "DeletionProtected"}
)
"""Conditions that do not end by themselves."""
MOST_NOTES = 20
"""How many notes an index entry keeps: the latest."""


def _latest(notes: list[str]) -> list[str]:
    return notes[-MOST_NOTES:]


Notes = Annotated[
    list[Text], AfterValidator(_latest), WrapSerializer(lambda notes, write: write(_latest(notes)))
]
"""What a person should know, oldest first; the oldest are dropped when there are too many."""


class _Model(BaseModel):
    model_config = ConfigDict(extra="forbid")


class Phase(StoredEnum):
    """Where a cluster is in its life cycle."""

    PENDING = "Pending"
    CREATING = "Creating"
    RUNNING = "Running"
    RECOVERING = "Recovering"
    DELETING = "Deleting"
    FAILED = "Failed"
    DELETED = "Deleted"


class StepStatus(StrEnum):
    """The state of one step of an operation."""

    PENDING = "Pending"
    RUNNING = "Running"
    DONE = "Done"
    FAILED = "Failed"
    SKIPPED = "Skipped"


class Step(_Model):
    """One step of an operation as `wdrip watch` and the Web UI show it."""

    model_config = ConfigDict(validate_assignment=True)

    name: str
    """Short stable identifier, e.g. `etcd`."""
    title: Text
    """What the step does, for people, e.g. `Start etcd with TLS`."""
    status: StepStatus = StepStatus.PENDING
    started: datetime | None = None
    finished: datetime | None = None
    detail: Text = ""
    """The latest information: what it waits for, or why it failed."""


def wait_in_words(waiting_for: str, *, of_step: bool) -> str:
    """A running step waits for a thing, `etcd to be healthy`; all else says why, `i-1 is stopped`."""
    return f"waits for {waiting_for}" if of_step else f"waits: {waiting_for}"


class Progress(ClusterRef):
    """Answer of the `progress` query: the state of the current operation, and of which cluster."""

    model_config = ConfigDict(validate_assignment=True)

    operation: str = "create"
    phase: Phase = Phase.PENDING
    """Of the operation, not of the index entry (`ClusterRecord.phase`): a delete or a recovery changes it
    when it is accepted, before the entry is written. Pending until this workflow keeps the cluster."""
    steps: list[Step] = Field(default_factory=list)
    waiting_for: Text = ""
    """What it waits for now; empty when it does not wait."""
    waiting_since: datetime | None = None
    waiting_until: datetime | None = None
    then: Text = ""
    """What happens when the deadline passes."""
    condition: Text = ""
    """Why wdrip holds, in one word, e.g. `ApprovalNeeded`; empty when it does not."""
    settled: datetime | None = None
    """When a pass over the running cluster last found nothing to do and nothing to wait for; None while there
    is something, or before the first pass."""
    failure: Text = ""
    """Why the operation failed; empty while it has not."""
    stack_id: str = ""

    @property
    def waits(self) -> str:
        """What it waits for, in words."""
        running = any(step.status is StepStatus.RUNNING for step in self.steps)
        return wait_in_words(self.waiting_for, of_step=running)

    @property
    def needs_person(self) -> bool:
        """Whether nothing happens until a person does what `waiting_for` says."""
        return self.condition in _A_PERSONS and self.waiting_until is None


class Endpoints(Stored):
    """Addresses of the API server, without scheme or port."""

    public: str = ""
    private: str = ""


class MachineRecord(Stored):
    """A machine as the cluster's record in the bucket names it; `MachineState` is one as it was observed."""

    instance_id: str
    private_ip: str
    zone_id: str
    role: str

    @property
    def node_name(self) -> str:
        """The name that its Node and its etcd member have."""
        return names.node_name(self.private_ip, self.instance_id)


class Versions(Stored):
    """Versions of what runs on the machines, requested or actual."""

    kubernetes: str
    etcd: str
    runtime: str


class ClusterKey(_Model):
    """What activities get of a cluster that is kept: with it they read its record themselves."""

    model_config = ConfigDict(extra="ignore", frozen=True)

    name: str
    uid: str
    provider: str
    """Provider key in the worker's own configuration: its bucket has the record."""
    epoch: int = 0
    """Of the workflow that keeps the cluster (`wdrip.models.cluster.owner`): whoever has a higher one has taken it
    over. 0: the caller only reads, whoever keeps it."""
    as_of: datetime | None = None
    """`ClusterRecord.updated` as it is known: an older copy is out of date. None: any copy will do."""

    @property
    def any_copy(self) -> "ClusterKey":
        """The same cluster, for what any copy of its record will do."""
        return self.model_copy(update={"as_of": None})


class ClusterRecord(Stored):
    """The index entry `wdrip/clusters/<name>.json`: everything about a cluster that is not a secret."""

    name: str
    uid: str
    """Distinguishes clusters of the same name; part of every client token."""
    epoch: int = 1
    """Of the workflow that keeps the cluster."""
    provider: str
    region: str
    phase: Phase
    config: ClusterConfig
    asked: Versions
    actual: Versions | None = None
    package: str = ""
    """Name of the software package that its machines run."""
    software: PackageEntry | None = None
    """That package as it was at the create: another may be uploaded under its name. None: not recorded."""
    addon_packages: list[str] = Field(default_factory=list)
    """Names of the optional add-ons' packages, whose images every machine gets."""
    stack_id: str = ""
    vpc_id: str = ""
    endpoints: Endpoints = Field(default_factory=Endpoints)
    machines: list[MachineRecord] = Field(default_factory=list)
    created: datetime
    updated: datetime
    notes: Notes = Field(default_factory=list)
    """What a person should know, e.g. that the nearest version is used for the requested one."""

    @property
    def kubernetes_version(self) -> str:
        """Of its machines, e.g. `v1.20.4`; the one asked for until there is a package."""
        return f"v{(self.actual or self.asked).kubernetes.removeprefix('v')}"

    @property
    def key(self) -> ClusterKey:
        """By which its record is read again."""
        return ClusterKey(
            name=self.name, uid=self.uid, provider=self.provider, epoch=self.epoch, as_of=self.updated
        )

    def with_network(self, network: Network | None) -> "ClusterRecord":
        """The same with another inner network; None: unchanged."""
        if network is None:
            return self
        return self.model_copy(update={"config": self.config.model_copy(update={"network": network})})

    @property
    def without_workers(self) -> "ClusterRecord":
        """What a workflow remembers of it: no larger than that of a small cluster."""
        masters = [each for each in self.machines if each.role == names.ROLE_MASTER]
        return self.model_copy(update={"machines": masters})

    def with_workers_of(self, index: "ClusterRecord") -> "ClusterRecord":
        """The record to write over that of the index, which alone names the workers."""
        own = {each.instance_id: each for each in self.machines}
        kept = [
            own.pop(each.instance_id, each)
            for each in index.machines
            if each.instance_id in own or each.role != names.ROLE_MASTER
        ]
        return self.model_copy(update={"machines": [*kept, *own.values()]})

    def ref(self, bucket: str = "") -> ClusterRef:
        """Refers to this cluster. bucket: the one with this entry, which does not contain its name."""
        return ClusterRef(uid=self.uid, provider=self.provider, region=self.region, bucket=bucket)


def _without_defaults(config: ClusterConfig) -> dict[str, object]:
    """What the person wrote. An earlier worker rejects options that it does not know, also unused ones."""
    return config.model_dump(mode="json", exclude_unset=True)


class CreateRequest(Place):
    """Input of the `Cluster` workflow's create. Carries references, never secrets."""

    model_config = ConfigDict(hide_input_in_errors=True)

    config: Annotated[
        ClusterConfig,
        BeforeValidator(validate_as_user_input(ClusterConfig)),
        PlainSerializer(_without_defaults),
    ]
    """The cluster's configuration without the kubeadm token."""
    provider: str
    """Provider key in the worker's own configuration, e.g. `alibaba.dev`; it must have the same region and
    bucket there."""
    token_reference: str | None = None
    """Bucket key of the sealed kubeadm token; None: the worker generates one."""
    manifests_reference: str | None = Field(default=None, exclude_if=lambda value: value is None)
    """Bucket key of the person's sealed manifests (`wdrip.models.config.manifests`). None: there are none, and it is
    not sent: earlier workers do not know it."""
    keep_on_failure: bool = False
    """Keep what a failed or cancelled create made, for inspection; it keeps costing money."""
    requested_by: Text = ""


class DeleteRequest(ClusterRef):
    """Input of the `delete` update."""

    force: bool = False
    """Continue even if the cluster's own API cannot be reached or it is still being created."""
    delete_backups: bool = False
    """Also delete the backups; they are kept by default, since nothing else can bring the cluster back."""
    requested_by: Text = ""


class ScaleRequest(ClusterRef):
    """Input of the `scale` update."""

    target: int
    """How many masters the cluster should have."""
    requested_by: Text = ""


class Accepted(_Model):
    """Answer of an accepted update."""

    cluster: str
    operation: str
    notes: Notes = Field(default_factory=list)


class InfrastructureOutputs(_Model):
    """Outputs of the cluster's stack, for later steps."""

    # Running workflows have a former field in their history.
    model_config = ConfigDict(extra="ignore")

    stack_id: str
    vpc_id: str
    vswitch_ids: dict[str, str]
    """Zone id to vSwitch id."""
    security_group_id: str
    public_endpoint: str
    private_endpoint: str
    master_role: str
    worker_role: str


class AdoptRequest(ClusterRef):
    """Input of the `adopt` update: keep a cluster that nobody keeps."""

    take_over: bool = False
    """Take it away from another installation of wdrip."""
    requested_by: Text = ""
