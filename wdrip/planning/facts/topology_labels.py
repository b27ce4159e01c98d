"""The topology labels of Nodes, which the scheduler and volume drivers use."""

from wdrip.models.observation.cluster import ClusterObservation
from wdrip.models.observation.workload import INSTANCE_TYPE, REGION, ZONE


def missing_labels(observation: ClusterObservation, region: str) -> dict[str, dict[str, str]]:
    """Return the region, zone and instance type labels that each Node lacks, by Node name.

    Nodes created before 0.4.0 were registered without them. An existing label is never changed: a cloud
    controller manager writes these labels too.
    """
    machines = {machine.node_name: machine for machine in observation.machines if machine.zone_id}
    missing = {}
    for node in observation.nodes or ():
        machine = machines.get(node.name)
        if machine is None or node.topology_labels is None:
            continue
        wanted = {REGION: region, ZONE: machine.zone_id, INSTANCE_TYPE: machine.instance_type}
        found = {key: value for key, value in wanted.items() if value and key not in node.topology_labels}
        if found:
            missing[node.name] = found
    return missing
