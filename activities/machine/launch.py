"""Starting a master's machine in the network of the cluster's stack."""

from collections.abc import Mapping

from activities.machine.lookup import cluster_tags
from activities.support.clients import Clients
from activities.support.waiting import Pending, wait_for
from wdrip import names
from wdrip.clients.ecs_options import MachineOptions
from wdrip.errors import PermanentError
from wdrip.infrastructure.template import parse_stack_outputs
from wdrip.models.cluster.digests import master_digest
from wdrip.models.cluster.record import ClusterRecord, InfrastructureOutputs


def read_outputs(clients: Clients, record: ClusterRecord) -> InfrastructureOutputs:
    """Return the outputs of the cluster's stack. If they are missing during an update, wait for them.

    Raises PermanentError if the stack is gone.
    """
    remedy = "check the stack's events in the ROS console"

    def read() -> InfrastructureOutputs | Pending:
        stack = clients.ros(record.provider).stack(record.stack_id)
        if stack is None or stack.deleted:
            raise PermanentError(f"stack {record.stack_id} is gone, and with it the cluster's network")
        if stack.outputs:
            return parse_stack_outputs(stack.stack_id, stack.outputs)
        if not stack.in_progress:
            raise PermanentError(f"stack {stack.name} is {stack.status} and has no outputs", remedy=remedy)
        return Pending(seen=stack.status)

    return wait_for(f"the outputs of stack {record.stack_id}", read, remedy)


def run_master(
    clients: Clients,
    record: ClusterRecord,
    outputs: InfrastructureOutputs,
    zone_id: str,
    tags: Mapping[str, str],
    client_token: str,
) -> str:
    """Launch a master's machine in the zone, with `tags` and the cluster's tags, and return its id.

    The same client token returns the same machine. Raises what `EcsClient.run_instance` raises.
    """
    iaas = record.config.iaas
    return clients.ecs(record.provider).run_instance(
        name=names.machine_name(record.name, names.ROLE_MASTER, client_token),
        image_id=iaas.image,
        type_id=iaas.instance,
        zone_id=zone_id,
        vswitch_id=outputs.vswitch_ids[zone_id],
        security_group_id=outputs.security_group_id,
        disk_type=iaas.disk.type,
        disk_gigabytes=iaas.disk.gigabytes,
        role_name=outputs.master_role,
        tags={**cluster_tags(record), names.TAG_SPEC: master_digest(record), **tags},
        client_token=client_token,
        metadata_tokens=iaas.metadata_tokens,
        options=MachineOptions.of_master(iaas),
        deployment_set_id=outputs.deployment_set_id,
    )
