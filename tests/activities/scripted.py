"""A fake API server and fake machines for step tests. Their state is plain data, and changes are recorded."""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from activities.support import clock
from tests.world.addons import addon_item
from tests.world.atomic import atomic_methods
from tests.world.cloud import MemoryApi, MemoryCloud, MemoryMachines
from wdrip import names
from wdrip.clients.ecs import Instance
from wdrip.clients.ecs_assistant import CommandResult
from wdrip.clients.ecs_catalogue import InstanceType, Zone
from wdrip.clients.errors import OutOfStockError
from wdrip.clients.kubernetes.objects.nodes import FIELD_MANAGER, node_state
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.api.definitions import REVISION, REVISION_ANNOTATION
from wdrip.models.api.resources import MASTER_SET_CRD, NODE_POOL_CRD
from wdrip.models.observation.cluster import NodeState
from wdrip.planning.facts.topology import address_of

Json = dict[str, Any]

DEFINITIONS = (MASTER_SET_CRD, NODE_POOL_CRD)
ZONES = ("cn-hangzhou-h", "cn-hangzhou-k")


@atomic_methods
@dataclass
class ScriptedApi(MemoryApi):
    """Nodes, pools, pods and budgets as JSON; `changes` in order. `down`: it does not answer."""

    node_items: dict[str, Json] = field(default_factory=dict)
    leases: dict[str, str] = field(default_factory=dict)
    """When a Node's kubelet last renewed its lease, by the Node's name."""
    kubelet_events: dict[str, list[Json]] = field(default_factory=dict)
    """By reason."""
    pools: dict[str, Json] = field(default_factory=dict)
    masters: Json | None = None
    crds: dict[str, Json] = field(default_factory=lambda: {name: crd_item(name, "1") for name in DEFINITIONS})
    """wdrip's CRDs that exist, by name."""
    pods: list[Json] = field(default_factory=list)
    token_secrets: list[Json] = field(default_factory=list)
    replicas: dict[str, int] = field(default_factory=dict)
    """`spec.replicas` by the name of the workload."""
    pods_read: list[str] = field(default_factory=list)
    """The Nodes whose pods were read; an empty name for all."""
    pod_lists_from_etcd: int = 0
    budgets: list[Json] = field(default_factory=list)
    network_policies: list[str] = field(default_factory=list)
    addon_statuses: dict[str, dict[str, str]] = field(default_factory=dict)
    services: list[Json] = field(default_factory=list)
    cron_jobs: list[Json] = field(default_factory=list)
    claims: list[Json] = field(default_factory=list)
    volumes: list[Json] = field(default_factory=list)
    storage_classes: list[Json] = field(default_factory=list)
    csi_nodes: list[Json] = field(default_factory=list)
    system: dict[str, dict[str, Json]] = field(
        default_factory=lambda: {
            "daemonsets": {"kube-proxy": addon_item("kube-proxy")},
            "configmaps": join_config_maps(),
        }
    )
    """Objects of kube-system by plural and name."""
    system_pods: list[Json] = field(default_factory=list)
    logs: dict[tuple[str, str, bool], str] = field(default_factory=dict)
    """By pod, container and whether of the previous run; a kubelet rejects all others."""
    changes: list[tuple[Any, ...]] = field(default_factory=list)
    involved: list[Json] = field(default_factory=list)
    """What each Event is about."""
    admission_rules: dict[str, list[Json]] = field(default_factory=dict)
    """By plural."""
    admit: Callable[[str, Json], None] = lambda path, manifest: None
    """Raises the refusal of a dry run."""
    down: int = 0
    minor_version: int = 37
    system_leases: dict[str, Json | None] = field(default_factory=dict)
    """By name; None: there is none. One that is not set here was renewed just now."""
    addresses: list[str] | None = None
    """Of the API servers; None: those of all Nodes."""
    denied: list[Mapping[str, str]] = field(default_factory=list)
    """Joining machines may not make requests that have all attributes of one of these."""

    def check_health(self) -> None:
        self._answer()

    def system_lease(self, name: str) -> Json | None:
        fresh = {"spec": {"holderIdentity": "a", "renewTime": clock.now().isoformat()}}
        return self.system_leases.get(name, fresh)

    def api_server_addresses(self) -> list[str]:
        return sorted(map(address_of, self.node_items)) if self.addresses is None else self.addresses

    def is_allowed(self, groups: Sequence[str], attributes: Mapping[str, str]) -> bool:
        return not any(denied.items() <= attributes.items() for denied in self.denied)

    def _answer(self) -> None:
        if self.down:
            self.down -= 1
            raise TemporaryError("cannot reach the API server")

    def list_nodes(self) -> list[Json]:
        self._answer()
        return list(self.node_items.values())

    def list_node_summaries(self) -> list[Json]:
        def brief(node: Json) -> Json:
            state, ready = node_state(node), {"conditions": [{"type": "Ready", "status": "True"}]}
            well = state.is_ready and not state.unschedulable
            return {"metadata": node["metadata"], "status": ready} if well else node

        return [brief(node) for node in self.list_nodes()]

    def list_node_leases(self) -> list[Json]:
        self._answer()
        return [
            {"metadata": {"name": name}, "spec": {"renewTime": renewed}}
            for name, renewed in self.leases.items()
        ]

    def list_kubelet_events(self, reason: str) -> list[Json]:
        return self.kubelet_events.get(reason, [])

    def nodes(self) -> list[NodeState]:
        self._answer()
        return [node_state(item) for item in list(self.node_items.values())]

    def pod_pages(self) -> list[Json]:
        return [{"items": self.pods}]

    def token_secret_pages(self) -> list[Json]:
        return [{"items": self.token_secrets}]

    def list_pods(self, node: str = "", *, cached: bool = False) -> list[Json]:
        self.pods_read.append(node)
        self.pod_lists_from_etcd += bool(node) and not cached
        return [pod for pod in self.pods if node in ("", pod["spec"]["nodeName"])]

    def list_pods_with_version(self) -> tuple[list[Json], str]:
        return self.list_pods(), ""

    def list_unscheduled_pods(self) -> tuple[list[Json], str]:
        return [pod for pod in self.pods if not pod["spec"]["nodeName"]], ""

    def list_namespace_pods(self, namespace: str) -> list[Json]:
        return [pod for pod in self.pods if pod["metadata"]["namespace"] == namespace]

    def desired_replicas(self, namespace: str, kind: str, name: str) -> int | None:
        return self.replicas.get(name, 0)

    def delete_pod(self, namespace: str, name: str) -> None:
        self.changes.append(("delete pod", f"{namespace}/{name}"))
        self.pods = [item for item in self.pods if item["metadata"]["name"] != name]

    def count_pods(self) -> Mapping[str, int]:
        return Counter(pod["spec"]["nodeName"] for pod in self.pods)

    def list_pod_names(self) -> Mapping[str, Sequence[str]]:
        names: dict[str, list[str]] = {}
        for pod in self.pods:
            names.setdefault(pod["spec"]["nodeName"], []).append(pod["metadata"]["name"])
        return names

    def list_api_server_pods(self) -> list[Json]:
        labelled = [(pod, pod["metadata"].get("labels", {})) for pod in self.pods]
        return [each for each, labels in labelled if labels.get("component") == "kube-apiserver"]

    def list_system_objects(self, plural: str) -> list[Json]:
        self._answer()
        return list(self.system.get(plural, {}).values())

    def list_system_names(self, plural: str) -> list[str]:
        return [item["metadata"]["name"] for item in self.list_system_objects(plural)]

    def list_network_policies(self) -> list[str]:
        self._answer()
        return list(self.network_policies)

    def list_addon_statuses(self, name: str) -> dict[str, str]:
        return self.addon_statuses.get(name, {})

    def list_system_pods(self) -> list[Json]:
        return self.system_pods

    def system_object(self, plural: str, name: str) -> Json | None:
        return self.system.get(plural, {}).get(name)

    def change_system_object(self, plural: str, found: Json, changes: Json) -> None:
        self.changes.append(("change", plural, found["metadata"]["name"], changes))
        merge(found, changes)

    def list_admission_rules(self, plural: str) -> list[Json]:
        return self.admission_rules.get(plural, [])

    def service(self, namespace: str, name: str) -> Json | None:
        return {"spec": {"selector": {"app": name}}}

    def dry_run_create(self, path: str, manifest: Json) -> None:
        self.admit(path, manifest)

    def system_log(self, pod: str, container: str, *, previous: bool) -> str:
        if (pod, container, previous) not in self.logs:
            raise PermanentError(f"cannot read the log of {pod}: Forbidden")
        return self.logs[pod, container, previous]

    def node_images(self, name: str) -> frozenset[str]:
        images = self.node_items.get(name, {}).get("status", {}).get("images", ())
        return frozenset(name for image in images for name in image["names"])

    def list_budgets(self) -> list[Json]:
        return self.budgets

    def master_set(self) -> Json | None:
        self._answer()
        return self.masters

    def node_pools(self) -> list[Json]:
        return list(self.pools.values())

    def served_node_pools(self) -> list[Json] | None:
        return self.node_pools() if NODE_POOL_CRD in self.crds else None

    def crd(self, name: str) -> Json | None:
        """Each read advances the deletion of a CRD, as the API server's controller does."""
        found = self.crds.get(name)
        if found and "deletionTimestamp" in found["metadata"]:
            self._end(name)
        return found

    def delete_definition(self, name: str) -> None:
        """`kubectl delete crd`."""
        self.crds[name]["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
        for item in self.pools.values() if name == NODE_POOL_CRD else ():
            item["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"

    def _end(self, name: str) -> None:
        if name == NODE_POOL_CRD:
            self.pools = {key: each for key, each in self.pools.items() if each["metadata"].get("finalizers")}
        else:
            self.masters = None
        if name != NODE_POOL_CRD or not self.pools:
            del self.crds[name]

    def apply_crd(self, definition: dict[str, Any]) -> None:
        super().apply_crd(definition)
        name = definition["metadata"]["name"]
        self.crds.setdefault(name, crd_item(name, f"new-{len(self.definitions)}"))
        self.changes.append(("define", name))

    def is_established(self, definition: str) -> bool:
        return definition in self.crds

    def create_if_missing(self, plural: str, manifest: dict[str, Any]) -> None:
        super().create_if_missing(plural, manifest)
        name = manifest["metadata"]["name"]
        assert all("deletionTimestamp" not in crd["metadata"] for crd in self.crds.values())
        if plural == "mastersets" and self.masters is None:
            self.changes.append(("create", name))
            self.masters = manifest
        if plural == "nodepools" and name not in self.pools:
            self.changes.append(("create", name))
            self.pools[name] = manifest

    def delete_node_pool(self, name: str) -> None:
        self.changes.append(("delete pool", name))
        found = self.pools.get(name)
        if found is not None and not found["metadata"].get("finalizers"):
            del self.pools[name]
        elif found is not None:
            found["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"

    def node_pool(self, name: str) -> Json | None:
        return self.pools.get(name)

    def node(self, name: str) -> NodeState | None:
        return next((node for node in self.nodes() if node.name == name), None)

    def node_object(self, name: str) -> Json | None:
        return self.node_items.get(name)

    def change_node(self, node: str, changes: Json) -> None:
        merge(self.node_items[node], changes)

    def label_node(self, node: str, labels: Mapping[str, str]) -> None:
        self.node_items[node]["metadata"].setdefault("labels", {}).update(labels)

    def list_services(self) -> list[Json]:
        return self.services

    def list_cron_jobs(self) -> list[Json]:
        return self.cron_jobs

    def list_claims(self) -> list[Json]:
        return self.claims

    def list_volumes(self) -> list[Json]:
        return self.volumes

    def list_storage_classes(self) -> list[Json]:
        return self.storage_classes

    def list_csi_nodes(self) -> list[Json]:
        return self.csi_nodes

    def set_unschedulable(self, node: str, unschedulable: bool) -> bool:
        """The managed fields say who cordoned the Node last, as the API server records it."""
        self.changes.append(("unschedulable", node, unschedulable))
        item = self.node_items.get(node)
        if item is not None and item["spec"].get("unschedulable", False) != unschedulable:
            item["spec"]["unschedulable"] = unschedulable
            owned = {"manager": FIELD_MANAGER, "fieldsV1": {"f:spec": {"f:unschedulable": {}}}}
            entries = item["metadata"].get("managedFields", ())
            item["metadata"]["managedFields"] = [
                *(one for one in entries if "f:spec" not in one["fieldsV1"]),
                owned,
            ]
        return item is not None

    def evict(self, namespace: str, pod: str) -> None:
        self.changes.append(("evict", f"{namespace}/{pod}"))
        self.pods = [item for item in self.pods if item["metadata"]["name"] != pod]

    def delete_node(self, name: str) -> None:
        self.changes.append(("delete node", name))
        self.node_items.pop(name, None)

    def set_replicas(self, replicas: int) -> None:
        assert self.masters is not None
        self.changes.append(("replicas", replicas))
        self.masters["spec"]["replicas"] = replicas

    def change_node_pool(self, name: str, changes: Json) -> None:
        self.changes.append(("change", name, changes))
        merge(self.pools[name], changes)

    def delete_pods(self, namespace: str, labels: str, except_on: str = "") -> None:
        self.changes.append(("delete pods", namespace, labels, *filter(None, [except_on])))

    def force_delete_pod(self, namespace: str, name: str) -> None:
        self.changes.append(("force delete", namespace, name))

    def set_desired_capacity(self, pool: str, desired: int) -> None:
        self.changes.append(("desired", pool, desired))
        self.pools[pool]["spec"]["infra"]["desiredCapacity"] = desired

    def set_finalizers(self, pool: Json, finalizers: list[str]) -> None:
        self.changes.append(("finalizers", pool["metadata"]["name"], finalizers))
        pool["metadata"]["finalizers"] = finalizers
        if "deletionTimestamp" in pool["metadata"] and not finalizers:
            self.pools.pop(pool["metadata"]["name"], None)

    def set_status(self, path: str, name: str, status: Mapping[str, Any]) -> None:
        self.changes.append(("status", name))
        found = self.masters if path.endswith("mastersets") else self.pools[name]
        assert found is not None
        found["status"] = dict(status)

    def add_event(self, event: Mapping[str, Any]) -> None:
        self.involved.append(event["involvedObject"])
        self.changes.append(("event", event["metadata"]["name"], event["type"], event["message"]))


@atomic_methods
@dataclass
class ScriptedMachines(MemoryMachines):
    """Machines with addresses of their own; `sold_out` holds (type, zone)."""

    sold_out: set[tuple[str, str]] = field(default_factory=set)
    broken: set[str] = field(default_factory=set)
    """Names of machines on which every command fails."""
    failing: set[str] = field(default_factory=set)
    """Names of operations that fail on every machine."""
    silent: bool = False
    """No machine's Cloud Assistant answers a command."""
    hung: set[str] = field(default_factory=set)
    """Ids of machines whose Cloud Assistant picks up no command, until they are rebooted."""
    dead: bool = False
    """A reboot does not help those that hang."""
    rebooted: list[str] = field(default_factory=list)
    """Ids of machines in the order of their forced reboots."""
    reports: dict[str, str] = field(default_factory=dict)
    """What `list-etcd-members` prints on a machine, instead of `report`."""
    report: str = ""
    """What `list-etcd-members` prints."""
    hashes: str = "[]"
    """What etcdctl answers of the members' hashes."""
    emptied: set[str] = field(default_factory=set)
    """Instance ids of machines whose etcd data are gone."""
    outputs: dict[str, str] = field(default_factory=dict)
    """What an operation prints, by its name."""
    sold: set[str] = field(default_factory=set)
    """Ids of stopped machines whose capacity has been given to others."""
    disks: dict[str, int] = field(default_factory=dict)
    """GiB of system disks, by instance id; 40 where missing."""

    def zones(self) -> list[Zone]:
        types = frozenset({"ecs.c6.xlarge", "ecs.c7.xlarge"})
        return [Zone(zone, types, frozenset({"cloud_essd"})) for zone in ZONES]

    def instance_types(self) -> list[InstanceType]:
        return [InstanceType("ecs.c6.xlarge", 4, 8.0, "X86"), InstanceType("ecs.c7.xlarge", 4, 8.0, "X86")]

    def run_instance(self, *, client_token: str, tags: Mapping[str, str], **wanted: Any) -> str:
        if (wanted["type_id"], wanted["zone_id"]) in self.sold_out:
            raise OutOfStockError(f"no {wanted['type_id']} in {wanted['zone_id']}")
        return super().run_instance(client_token=client_token, tags=tags, **wanted)

    def add(
        self,
        instance_id: str,
        record_tags: Mapping[str, str],
        role: str,
        pool: str = "",
        status: str = "Running",
    ) -> Instance:
        """A machine that is there from the start."""
        tags = {**record_tags, names.TAG_ROLE: role, **({names.TAG_NODE_POOL: pool} if pool else {})}
        number = len(self.machines) + 1
        made = Instance(
            instance_id=instance_id,
            name=instance_id,
            status=status,
            private_ip=f"192.168.0.{number}",
            zone_id=ZONES[-1],
            type_id="ecs.c6.xlarge",
            image_id="image",
            vpc_id="vpc-1",
            tags=tags,
            created=None,
        )
        self.machines[instance_id] = made
        return made

    def start_instance(self, instance_id: str) -> None:
        if instance_id in self.sold:
            raise OutOfStockError(f"{instance_id}: OperationDenied.NoStock")
        self._switch(instance_id, "Stopped", "Starting")

    def stop_instance(self, instance_id: str, *, force: bool = False, keep_capacity: bool = False) -> None:
        assert force
        self._switch(instance_id, "Running", "Stopping")
        if not keep_capacity:
            self.sold.add(instance_id)

    def system_disk_gigabytes(self, instance_id: str) -> int:
        return self.disks.get(instance_id, 40)

    def replace_system_disk(self, instance_id: str, image_id: str, gigabytes: int, *_: object) -> None:
        if gigabytes < self.system_disk_gigabytes(instance_id):
            raise PermanentError("InvalidSystemDiskSize.LessThanMinSize")
        assert self.machines[instance_id].status == "Stopped"
        self.disks[instance_id] = gigabytes

    def instance(self, instance_id: str) -> Instance | None:
        """A start or a stop takes effect at the second read."""
        found = self.machines.get(instance_id)
        if found is not None:
            after = {"Pending": "Running", "Starting": "Running", "Stopping": "Stopped"}
            self.machines[instance_id] = replace(found, status=after.get(found.status, found.status))
        return found

    def instances(
        self, *, ids: Sequence[str] | None = None, tags: Mapping[str, str] | None = None
    ) -> list[Instance]:
        """See `instance`."""
        found = super().instances(ids=ids, tags=tags)
        for item in found:
            after = {"Starting": "Running", "Stopping": "Stopped"}.get(item.status, item.status)
            self.machines[item.instance_id] = replace(item, status=after)
        return found

    def reboot_instance(self, instance_id: str, *, force: bool = False) -> None:
        assert force
        self.rebooted.append(instance_id)
        if not self.dead:
            self.hung.discard(instance_id)

    def assistant_ready(self, instance_id: str) -> bool:
        return instance_id not in self.hung

    def _switch(self, instance_id: str, before: str, after: str) -> None:
        machine = self.machines[instance_id]
        if machine.status != before:
            raise PermanentError(f"IncorrectInstanceStatus: {instance_id} is {machine.status}")
        self.machines[instance_id] = replace(machine, status=after)

    def tag_instances(self, instance_ids: Sequence[str], tags: Mapping[str, str]) -> None:
        for instance_id in instance_ids:
            machine = self.machines[instance_id]
            self.machines[instance_id] = replace(machine, tags={**machine.tags, **tags})

    def command_result(self, invocation_id: str, instance_id: str) -> CommandResult | None:
        if self.silent or instance_id not in self.machines:
            return None
        if instance_id in self.hung:
            return CommandResult(instance_id, "Pending", None, "", 0, "", "")
        _, name, _ = self.commands[int(invocation_id.removeprefix("t-")) - 1]
        if self.machines[instance_id].name in self.broken or name in self.failing:
            return CommandResult(instance_id, "Failed", 1, "it broke", 0, "", "")
        output = self.outputs.get(name, self.certificate if "identity" in name else "member: abc")
        if name == "compare-etcd-data":
            output = f"wdrip-result {self.hashes}"
        if name == "list-etcd-members":
            output = self.reports.get(instance_id, self.report)
        if name == "look-at-etcd-data":
            output = f"etcd data: {'gone' if instance_id in self.emptied else 'there'}"
        return CommandResult(instance_id, "Success", 0, output, 0, "", "")


class ScriptedCloud(MemoryCloud):
    """A cloud whose machines and API are scripted."""

    def __post_init__(self) -> None:
        super().__post_init__()
        self.machines: ScriptedMachines = ScriptedMachines()
        self.api: ScriptedApi = ScriptedApi()


def merge(item: Json, changes: Json) -> None:
    """A JSON merge patch, as the API server applies it."""
    for key, value in changes.items():
        if value is None:
            item.pop(key, None)
        elif isinstance(value, dict):
            merge(item.setdefault(key, {}), value)
        else:
            item[key] = value


def node_item(name: str, ready: str = "True") -> Json:
    """A Node."""
    return {
        "metadata": {"name": name},
        "spec": {},
        "status": {"conditions": [{"type": "Ready", "status": ready}], "allocatable": {"cpu": "4"}},
    }


def join_config_maps() -> dict[str, Json]:
    """The ConfigMaps that `kubeadm join` reads, by name."""
    data = {
        "kubeadm-config": {
            "ClusterConfiguration": "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration"
        },
        "kubelet-config": {
            "kubelet": "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration"
        },
    }
    return {name: {"metadata": {"name": name}, "data": content} for name, content in data.items()}


def crd_item(name: str, uid: str) -> Json:
    """A CustomResourceDefinition."""
    return {"metadata": {"name": name, "uid": uid, "annotations": {REVISION_ANNOTATION: str(REVISION)}}}


def pool_item(name: str = "p", desired: int = 1, generation: int = 1, **more: Any) -> Json:
    """A NodePool."""
    metadata = {"name": name, "uid": f"uid-{name}", "generation": generation, "resourceVersion": "1"}
    return {"metadata": metadata, "spec": {"infra": {"desiredCapacity": desired}, **more}}


def pod_item(name: str, node: str, **labels: str) -> Json:
    """A running pod of a ReplicaSet."""
    return {
        "metadata": {
            "namespace": "default",
            "name": name,
            "creationTimestamp": "2026-01-01T00:00:00Z",
            "labels": labels,
            "ownerReferences": [{"kind": "ReplicaSet", "controller": True}],
        },
        "spec": {"nodeName": node},
        "status": {"phase": "Running"},
    }


def budget_item(name: str, allowed: int, **labels: str) -> Json:
    """A PodDisruptionBudget on the pods with these labels."""
    return {
        "apiVersion": "policy/v1beta1",
        "metadata": {"namespace": "default", "name": name},
        "spec": {"selector": {"matchLabels": labels}},
        "status": {"disruptionsAllowed": allowed},
    }
