"""The step that gives running machines the cluster's current CAs and keys."""

from contextlib import suppress
from functools import partial

from activities.api.session import cluster_api
from activities.machine import bootstrap
from activities.machine.lookup import find_machine
from activities.machine.run_command import query_machine
from activities.runtime.step_activity import StepCall, run_attempt_on, step_activity
from activities.store.secrets import read_bundle, update_bundle
from activities.support import clock
from activities.support.clients import ActivityGroup, Clients
from activities.support.parallel import run_parallel
from activities.support.waiting import Pending, wait_for
from activities.tasks import NodeTask, StepResult
from wdrip import names
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.base.refusal import extract_refusal
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import NodeState
from wdrip.nodes import operations
from wdrip.nodes.rotation_operations import update_credentials
from wdrip.planning.rotation.machines import MAX_PARALLEL
from wdrip.security.bundle import SecretsBundle
from wdrip.security.generations import follow_trust
from wdrip.security.machine_files import rotation_archive

_IDENTITY_SECONDS = 40


class RotationSteps(ActivityGroup):
    @step_activity
    def update_credentials(self, task: StepCall) -> StepResult:
        """Install the current credentials on the step's machines, and annotate their Nodes."""
        update = partial(
            _update_machine, self._clients, task.record, read_current_bundle(self._clients, task.record)
        )
        calls = [
            partial(run_attempt_on, task, instance_id, partial(update, instance_id))
            for instance_id in task.act.target.instance_ids
        ]
        return StepResult(attempts=tuple(run_parallel(calls, MAX_PARALLEL)))


def read_current_bundle(clients: Clients, record: ClusterRecord) -> SecretsBundle:
    """Return the cluster's secrets with the trust that its record names. New keys are stored first."""
    bundle = read_bundle(clients, record)
    if record.rotation and bundle.serial < record.rotation.trust.serial:
        bundle = update_bundle(clients, record, partial(follow_trust, trust=record.rotation.trust))
    require_matching_record(record, bundle)
    return bundle


def require_matching_record(record: ClusterRecord, bundle: SecretsBundle) -> None:
    """Raise PermanentError if the secrets are from a later state of a rotation than the record."""
    if bundle.serial > (record.rotation.trust.serial if record.rotation else 0):
        raise PermanentError(f"the record of {record.name} is older than the last rotation of its secrets")


def _update_machine(clients: Clients, record: ClusterRecord, bundle: SecretsBundle, instance_id: str) -> None:
    machine = find_machine(clients.ecs(record.provider), record, instance_id)
    if machine is None:
        raise PermanentError(f"machine {instance_id} is gone")
    task, name = NodeTask(record=record, machine=machine.record), machine.node_name
    is_master = machine.role == names.ROLE_MASTER
    with cluster_api(clients, record) as api:
        # A master is updated without the API server, which an interrupted update may have left stopped.
        node = None if is_master else api.node(name)
        if node is not None and node.credentials == str(bundle.serial):
            return
        certificate = _read_identity(clients, task)
        only_decrypts = not record.config.kubernetes.encrypt_secrets
        archive = rotation_archive(
            bundle, name, machine.private_ip, is_master=is_master, only_decrypts=only_decrypts
        )
        bootstrap.send_secrets(clients, task, archive, certificate)
        if node is not None and node.is_ready:
            _annotate(api, name, names.CREDENTIALS_UPDATING)
        bootstrap.run(clients, task, update_credentials(name, bundle.serial))
        _annotate(api, name, str(bundle.serial))


def _read_identity(clients: Clients, task: NodeTask) -> str:
    """Return the machine's certificate. Fails within seconds if the machine is unreachable."""
    operation = operations.prepare_identity(task.machine.node_name)
    reply = query_machine(
        clients.ecs(task.record.provider), task.machine.instance_id, operation, _IDENTITY_SECONDS
    )
    if not reply.answered and not reply.refused:
        raise PermanentError("its Cloud Assistant is not responding; check the machine in the ECS console")
    with suppress(ValueError):
        return operations.parse_certificate(reply.output or "")
    # Unlike a query, this reports why the command fails, and is retried if the cloud throttles it.
    return bootstrap.prepare_identity(clients, task)


def _annotate(api: ClusterApi, name: str, value: str) -> None:
    """Record the machine's credentials on its Node, if that exists."""

    def write() -> list[NodeState] | Pending:
        annotations = {
            names.ANNOTATION_CREDENTIALS: value,
            names.ANNOTATION_CREDENTIALS_UPDATED: f"{clock.now():%Y-%m-%dT%H:%M:%SZ}",
        }
        try:
            api.change_node(name, {"metadata": {"annotations": annotations}})
            return [node] if (node := api.node(name)) else []
        except TemporaryError as error:
            if extract_refusal(error) is not None:
                raise
            # The load balancer may not have found the restarted API server healthy yet.
            return Pending.after(error)

    if any(node.credentials != value for node in wait_for("the API server", write, "check the masters")):
        raise PermanentError(f"a webhook or another tool removes {names.ANNOTATION_CREDENTIALS} from {name}")
