"""A request to change a running cluster, and the plan that the user approves."""

from typing import Annotated

from pydantic import BaseModel, BeforeValidator, ConfigDict, Field, PlainSerializer

from wdrip.errors import InvalidInput
from wdrip.models.base.defaults import dump_named
from wdrip.models.base.parsing import validate_as_user_input
from wdrip.models.base.stored import StoredEnum
from wdrip.models.base.text import Text
from wdrip.models.change_state.change import ChangeStage
from wdrip.models.change_state.findings import PreflightFinding
from wdrip.models.change_state.manifests import ManifestsState
from wdrip.models.change_state.rotation import RotationAction
from wdrip.models.change_state.template import Template
from wdrip.models.cluster.local_data import LocalData
from wdrip.models.cluster.record import ClusterKey
from wdrip.models.cluster.reference import ClusterRef
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.reconcile.dependents import NameList

MAX_VERSION_LENGTH = 64


_UserConfig = Annotated[
    ClusterConfig, BeforeValidator(validate_as_user_input(ClusterConfig)), PlainSerializer(dump_named)
]


class ChangeRequest(ClusterRef):
    """Input of the updates `plan_change` and `apply`.

    It has one of `config`, `safe_defaults`, `kubernetes`, `back`, `finalize` and `rotate`.
    """

    model_config = ConfigDict(hide_input_in_errors=True)

    config: _UserConfig | None = None
    """The whole desired configuration, without the kubeadm token."""
    setup_reference: str | None = None
    """Bucket key of the encrypted content of the new revisions in `nodeSetup`."""
    safe_defaults: bool = False
    """Turn on the protections that a new cluster has by default, and that this one lacks."""
    manifests_reference: str | None = None
    """Bucket key of the encrypted objects of `addons.manifests`."""
    kubernetes: Annotated[str, Field(max_length=MAX_VERSION_LENGTH)] = ""
    """The desired version of Kubernetes. etcd and the container runtime follow its package."""
    back: bool = False
    """Roll back to the version before the last upgrade."""
    finalize: bool = False
    """End the rollback window: the old version's backup and package are no longer kept."""
    rotate: RotationAction | None = None
    """Start, complete or stop a rotation of the cluster's CAs and keys."""
    rehearse: bool = True
    """Rehearse each new minor version of Kubernetes or etcd first."""
    ignored_checks: list[Text] = Field(default_factory=list, max_length=32)
    """Preflight checks whose errors are treated as warnings."""
    delete_local_volumes: bool = False
    """For `apply`: consent to the loss of the plan's `local_data`. Those machines are tagged as released."""
    premises: Text = ""
    """For `apply`: the digest of the approved plan. If it is empty, any plan is applied."""
    requested_by: Text = ""


class PlanTask(BaseModel):
    """Input of the activities `plan_change` and `store_setups`."""

    cluster: ClusterKey
    request: ChangeRequest


class Effect(StoredEnum):
    """What wdrip must do to change a field."""

    NOTHING = "Nothing"
    SETTING = "Setting"
    STACK = "StackUpdate"
    IN_PLACE = "InPlace"
    """A file changes on every machine."""
    PROXY = "SwitchProxyMode"
    """kube-proxy restarts on one Node after the other."""
    ADDONS = "Addons"
    MASTERS = "ReplaceMasters"
    MACHINES = "ReplaceMachines"
    """The masters are replaced, and then the worker nodes, unless their pool has opted out."""
    POOLS = "ReplacePools"
    """The worker nodes are replaced in the pools that use the field, unless they have opted out."""
    UPGRADE = "Upgrade"
    """The masters are replaced, and then all worker nodes."""
    WORKERS = "UpgradeWorkers"
    """The masters have the version already, and all worker nodes are replaced."""


class Difference(BaseModel):
    """A field whose desired value differs from its current one."""

    field: Text
    """Its path in the configuration file, e.g. `iaas.disk.size`."""
    present: Text
    desired: Text
    effect: Effect


class PlannedPool(BaseModel):
    """A node pool whose machines a plan replaces."""

    name: str
    machines: int
    max_surge: str
    max_unavailable: str


class ChangePlan(BaseModel):
    """What a request would do. Result of the update `plan_change`."""

    cluster: str
    summary: Text
    """E.g. `Kubernetes 1.36.8 to 1.37.3`."""
    differences: list[Difference] = []
    config: ClusterConfig | None = None
    """Stored as soon as the plan is accepted: the present configuration, with the differences that need no
    stage. None if there are none."""
    template: Template | None = None
    """Written to the record as soon as the plan is accepted."""
    manifests: ManifestsState | None = None
    """Written to the record as soon as the plan is accepted."""
    stages: list[ChangeStage] = []
    finalize: bool = False
    """True if the plan ends the rollback window."""
    restores: str = ""
    """The date of the backup from which the control plane is rolled back, after a separate approval."""
    masters: list[str] = []
    """The instance ids of the masters that are replaced, in order."""
    pools: list[PlannedPool] = []
    local_data: LocalData = LocalData()
    """What is lost with the machines that are replaced."""
    findings: list[PreflightFinding] = []
    warnings: list[str] = []
    """The protection that the cluster loses. The digest omits it, since backups come and go."""
    notes: list[Text] = []
    affected: dict[str, NameList] = Field(default_factory=dict)
    """What a rotation skips or cuts off, by `Dependent`. The digest omits it, since pods come and go."""
    premises: str = ""
    """The plan digest, of the cluster's state and the plan. It omits the findings, which `apply` rechecks."""

    @property
    def is_empty(self) -> bool:
        return not (self.config or self.template or self.stages or self.finalize)

    @property
    def blocking(self) -> list[InvalidInput]:
        return [
            InvalidInput(f"preflight check {finding.check}", finding.problem, finding.remedy)
            for finding in self.findings
            if finding.blocks
        ]

    def find_refusal(self, request: ChangeRequest) -> InvalidInput | None:
        """Return why `apply` must reject the request, given this new plan; None if it may proceed."""
        if self.blocking:
            return self.blocking[0]
        approved_digest = request.premises
        if approved_digest and approved_digest != self.premises:
            problem = f"{self.cluster} has changed since the plan was made"
            return InvalidInput("premises", problem, "repeat the command, and read the new plan")
        return None if request.delete_local_volumes else self.local_data.find_refusal()
