"""A change to a running cluster: a list of stages, which the reconcile loop completes one after the other."""

from dataclasses import dataclass
from datetime import datetime

from wdrip.models.base.stored import Stored, StoredEnum
from wdrip.models.base.text import Text
from wdrip.models.change_state.rotation import Trust
from wdrip.models.change_state.template import Template
from wdrip.models.package import PackageEntry


class StageKind(StoredEnum):
    """What a stage does."""

    REHEARSE = "Rehearse"
    """Start `package` on the newest backup, in a sandbox."""
    BACK_UP = "BackUp"
    LOAD_IMAGES = "LoadImages"
    """Load the add-on images of `package` on the worker nodes, and those of optional add-ons everywhere."""
    UPDATE_STACK = "UpdateStack"
    """Add zones, and set the allow-list."""
    CONFIGURE_MACHINES = "ConfigureMachines"
    """Write what changes in place, such as registry mirrors."""
    SWITCH_PROXY_MODE = "SwitchProxyMode"
    """Move one Node after the other to a temporary kube-proxy with the new mode."""
    SETTLE_PROXY_MODE = "SettleProxyMode"
    """Move one Node after the other to the cluster's own kube-proxy, and delete the temporary one."""
    WRITE_CONFIG = "WriteConfig"
    """Write the ConfigMaps and roles that a machine needs to join."""
    ROLL_MASTERS = "RollMasters"
    """Replace the outdated masters."""
    FINISH_CONTROL_PLANE = "FinishControlPlane"
    """Do the cluster-wide steps of `kubeadm upgrade apply`."""
    UPDATE_ADDONS = "UpdateAddons"
    APPLY_MANIFESTS = "ApplyManifests"
    """Apply the objects of `addons.manifests` that have changed."""
    REWRITE_SECRETS = "RewriteSecrets"
    ROLL_POOLS = "RollPools"
    """Replace the outdated worker nodes."""
    UPDATE_CREDENTIALS = "UpdateCredentials"
    """Give every machine the CAs, keys and certificates of `trust`, in place."""
    PUBLISH_CREDENTIALS = "PublishCredentials"
    """Write the trusted CAs to the cluster's objects, and restart wdrip's add-ons."""

    @property
    def replaces_machines(self) -> bool:
        return self in (StageKind.ROLL_MASTERS, StageKind.ROLL_POOLS)

    @property
    def changes_proxy(self) -> bool:
        return self in (StageKind.SWITCH_PROXY_MODE, StageKind.SETTLE_PROXY_MODE)


class ChangeStage(Stored):
    """One stage of a change."""

    kind: StageKind
    title: Text
    """For users, e.g. `Replace the masters with Kubernetes 1.37.3`."""
    template: Template | None = None
    """Written to the cluster's record when the stage's action has succeeded, or at the start of a stage that
    replaces machines. So healing never launches a machine that the cluster is not prepared for."""
    package: PackageEntry | None = None
    """The package to rehearse with, or to load images from."""
    manifests_reference: str = ""
    """Bucket key of the encrypted manifests to apply."""
    finished: datetime | None = None
    trust: Trust | None = None
    """Written to the record's rotation when the stage begins."""


class ChangePhase(StoredEnum):
    """Whether a change still runs."""

    RUNNING = "Running"
    STOPPING = "Stopping"
    """The record is rolled back to an earlier template, and the cluster's ConfigMaps must still follow."""
    STOPPED = "Stopped"
    DONE = "Done"


_UNDO = ChangeStage(kind=StageKind.WRITE_CONFIG, title="Write the configuration of the remaining masters")
_UNDO_PROXY = ChangeStage(kind=StageKind.SETTLE_PROXY_MODE, title="Roll back kube-proxy's mode")


class Change(Stored):
    """A change and its progress."""

    id: str
    summary: Text
    """E.g. `Kubernetes 1.36.8 to 1.37.3`."""
    requested_by: Text = ""
    started: datetime
    ended: datetime | None = None
    stages: list[ChangeStage]
    index: int = 0
    """The stage that runs, or at which the change stopped."""
    phase: ChangePhase = ChangePhase.RUNNING
    message: Text = ""
    """Why the change stopped. If it is still running, a stop has been requested for this reason."""
    origin: Template = Template()
    """The record's template before the change."""
    previous: Template | None = None
    """The outdated machines' template, which a stop rolls back to. Cleared once they are replaced."""
    ignores_nodes: bool = False
    """True after `--ignore-preflight nodes`: a Node is drained even if pods can run on no other."""
    reverts_proxy: bool = False
    """True if the change was stopped in SwitchProxyMode, so that its clean-up stage rolls the Nodes back."""

    @property
    def is_active(self) -> bool:
        return self.phase in (ChangePhase.RUNNING, ChangePhase.STOPPING)

    @property
    def is_rotation(self) -> bool:
        """True if the change starts, completes or stops a rotation of the CAs and keys."""
        return any(stage.trust for stage in self.stages)

    @property
    def stage(self) -> ChangeStage | None:
        """The running stage, or the clean-up stage of a stopping change; None once the change has ended."""
        if self.phase is ChangePhase.STOPPING:
            return _UNDO_PROXY if self.reverts_proxy else _UNDO
        return self.stages[self.index] if self.phase is ChangePhase.RUNNING else None

    @property
    def remaining(self) -> list[ChangeStage]:
        return self.stages[self.index :]

    @property
    def stage_started(self) -> datetime:
        previous_end = self.stages[self.index - 1].finished if self.index else None
        return previous_end or self.started

    def describe(self) -> str:
        """Return the summary and the progress, e.g. `Kubernetes 1.36.8 to 1.37.3, stage 5 of 8`."""
        if self.phase is ChangePhase.RUNNING:
            stops = f", about to stop: {self.message}" if self.message else ""
            return f"{self.summary}, stage {self.index + 1} of {len(self.stages)}{stops}"
        return ": ".join(filter(None, (f"{self.summary}, {self.phase.lower()}", self.message)))

    @property
    def position(self) -> str:
        """The change's ID, stage and phase. A decision is stale if this has changed since it was made."""
        return f"change {self.id}, stage {self.index + 1}, {self.phase}"


# The stages that both a change and the follow-up of a recovery can need.
FINISH_CONTROL_PLANE = ChangeStage(
    kind=StageKind.FINISH_CONTROL_PLANE, title="Finish the control plane's upgrade"
)
UPDATE_ADDONS = ChangeStage(kind=StageKind.UPDATE_ADDONS, title="Update the add-ons")
REWRITE_SECRETS = ChangeStage(kind=StageKind.REWRITE_SECRETS, title="Encrypt the existing Secrets")
UPDATE_CREDENTIALS = ChangeStage(
    kind=StageKind.UPDATE_CREDENTIALS, title="Give every machine the current credentials"
)
PUBLISH_CREDENTIALS = ChangeStage(
    kind=StageKind.PUBLISH_CREDENTIALS, title="Publish the trusted CAs, and restart the add-ons"
)
SETTLE_PROXY_MODE = ChangeStage(
    kind=StageKind.SETTLE_PROXY_MODE, title="Give every Node the mode in kube-proxy's ConfigMap"
)


@dataclass(frozen=True)
class RolloutStatus:
    """The state of a stage that replaces the masters, or the worker nodes."""

    outdated: tuple[str, ...]
    """The instance ids of the remaining outdated machines. Masters count only if they vote in etcd."""
    total: int
    """How many machines are desired."""
    done: bool
    """True if no machine is outdated or surplus, and all are healthy."""
    failure: str = ""
    """Why the rollout cannot go on. Set only once its failed machines are removed."""
    held: str = ""
    """Why an outdated machine needs a user's consent. Set once its pool has nothing else to replace."""
