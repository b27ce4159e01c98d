"""The step that runs the action of a change's stage."""

from collections.abc import Callable, Mapping
from types import MappingProxyType

from activities.change.actions.addons import update_addons
from activities.change.actions.control_plane import finish_control_plane, write_config
from activities.change.actions.credentials import publish_credentials
from activities.change.actions.machines import configure_machines, load_images, update_cluster_stack
from activities.change.actions.manifests import update_manifests
from activities.change.actions.proxy_mode import remove_proxy_copy, take_proxy_turn
from activities.change.actions.secrets import rewrite_secrets
from activities.runtime.step_activity import StepCall, run_attempt, step_activity
from activities.support.clients import ActivityGroup, Clients
from activities.tasks import StepResult
from wdrip.errors import OutdatedError, PermanentError
from wdrip.models.change.transitions import record_for_action
from wdrip.models.change_state.change import StageKind
from wdrip.models.cluster.record import ClusterRecord

ACTIONS: Mapping[StageKind, Callable[[Clients, ClusterRecord], list[str]]] = MappingProxyType(
    {
        StageKind.LOAD_IMAGES: load_images,
        StageKind.UPDATE_STACK: update_cluster_stack,
        StageKind.CONFIGURE_MACHINES: configure_machines,
        StageKind.SETTLE_PROXY_MODE: remove_proxy_copy,
        StageKind.WRITE_CONFIG: write_config,
        StageKind.FINISH_CONTROL_PLANE: finish_control_plane,
        StageKind.UPDATE_ADDONS: update_addons,
        StageKind.APPLY_MANIFESTS: update_manifests,
        StageKind.REWRITE_SECRETS: rewrite_secrets,
        StageKind.PUBLISH_CREDENTIALS: publish_credentials,
    }
)
"""Each action receives the record with its stage's template applied, and returns notes for the user."""


class StageSteps(ActivityGroup):
    @step_activity
    def run_stage(self, task: StepCall) -> StepResult:
        """Run the current stage's action, or its part for one Node. Its notes become the attempt's detail."""
        change, kind, node = task.record.change, task.record.stage_kind, task.act.target.node_name
        if node and kind is not None and kind.changes_proxy:
            record = record_for_action(task.record)
            return run_attempt(task, lambda: take_proxy_turn(self._clients, record, node))
        if change is None or change.stage is None or change.position != task.act.target.stage:
            raise OutdatedError("the change has advanced or ended since this step was planned")
        action = ACTIONS.get(change.stage.kind)
        if action is None:
            raise PermanentError(f"this version of wdrip does not know the stage {change.stage.kind}")
        return run_attempt(task, lambda: "; ".join(action(self._clients, record_for_action(task.record))))
