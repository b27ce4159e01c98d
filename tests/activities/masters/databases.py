"""A database on a master's local volume."""

from tests.activities.scripted import Json, ScriptedApi, node_item, pod_item
from wdrip import names
from wdrip.errors import TemporaryError

NODE = "192.168.0.1.i-m1"


def add_database(api: ScriptedApi, node: str = NODE) -> None:
    """Add the Node with the pod db-0. Its `hostPath` volume has no affinity, so only the pod locates it."""
    api.node_items.setdefault(node, node_item(node))
    claim = {"namespace": "default", "name": "data"}
    spec = {"claimRef": claim, "hostPath": {"path": "/data"}}
    api.volumes.append({"metadata": {"name": "pv-1"}, "spec": spec, "status": {"phase": "Bound"}})
    api.claims.append({"metadata": claim, "spec": {"volumeName": "pv-1"}})
    pod = pod_item("db-0", node)
    pod["spec"]["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    api.pods.append(pod)


def give_consent(api: ScriptedApi) -> None:
    api.change_node(NODE, {"metadata": {"annotations": {names.ANNOTATION_DELETE_LOCAL_VOLUMES: "true"}}})


def fail_to_list() -> list[Json]:
    raise TemporaryError("cannot list the volumes")
