"""The labels by which the scheduler and volume drivers know where a Node is and what it is."""

from wdrip.models.observation.cluster import ClusterObservation
from wdrip.models.observation.workload import INSTANCE_TYPE, REGION, ZONE


def missing_labels(observation: ClusterObservation, region: str) -> dict[str, dict[str, str]]:
    """Region, zone and instance type where a Node lacks them, by its name.

    Nodes of before 0.4.0 were registered without. A label that is there is left as it is: a cloud controller
    manager writes them, too.
    """
    machines = {each.node_name: each for each in observation.machines if each.zone_id}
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
