"""Runs a `kubectl` command from one of wdrip's messages against the simulated cluster."""

import json
import re
import shlex

from tests.world.adversarial.workloads.history import WorkloadStage


def find_command(message: str) -> str:
    """Return the only `kubectl` command in the message."""
    (command,) = re.findall(r"`(kubectl [^`]+)`", message)
    return command


def release(stage: WorkloadStage, message: str) -> None:
    """Give the machine that the message's `wdrip release` names the tag which that command sets."""
    ((cluster, machine),) = re.findall(r"`wdrip release (\S+) (\S+)`", message)
    assert (cluster, machine in stage.cluster.hosts) == (stage._record().config.clusterid, True)
    stage.cluster.released.add(machine)


def list_data(stage: WorkloadStage) -> set[tuple[str, str]]:
    """Return the machine and the claim of each local volume."""
    cluster = stage.cluster
    return {
        (host.id, one.claim) for host in cluster.hosts.values() for one in cluster.data_on(host.node_name)
    }


def run(stage: WorkloadStage, command: str) -> None:
    """Run the command word for word. It fails if the object that it names does not exist."""
    cluster = stage.cluster
    match shlex.split(command)[1:]:
        case ["delete", "node", name]:
            assert name in cluster.nodes
            stage.judge.count_loss(cluster._host_named(name))
            stage.judge.deleted_nodes.add(name)
            cluster.delete_node(name)
        case ["annotate", "node", name, annotation] if annotation.endswith("-"):
            del cluster.nodes[name].annotations[annotation.removesuffix("-")]
        case ["annotate", "node", name, annotation]:
            key, value = annotation.split("=")
            cluster.nodes[name].annotations[key] = value
        case ["patch", "node", name, "--type", "merge", "-p", patch]:
            assert json.loads(patch) == {"metadata": {"finalizers": None}}
            cluster.nodes[name].finalizers = []
        case ["patch", "nodepool", name, "--type", "merge", "-p", patch]:
            cluster.patch_pool(name, json.loads(patch), "kubectl")
            cluster._record_requests()
        case _:
            raise AssertionError(f"the simulation does not know `{command}`")
