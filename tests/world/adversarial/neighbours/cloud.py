"""The clients of the product's activities, on a `SharedCluster`: ECS, the stack and the machines."""

import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
import yaml
from pydantic import SecretStr

from activities.api import session as cluster_api
from activities.machine import bootstrap, run_command
from activities.machine.etcd_members import MasterReports
from activities.observation import cluster as observe
from activities.store.secrets import read_encrypted_bundle
from activities.support.load_balancer import BACKENDS_PARAMETER
from tests.world.adversarial.neighbours.api import ApiServer
from tests.world.adversarial.neighbours.cluster import CPUS, TYPE, Registration, SharedCluster
from tests.world.adversarial.neighbours.refusals import UNINITIALIZED, Write
from tests.world.adversarial.neighbours.rules import SharedJudge
from tests.world.adversarial.neighbours.timeline import Timeline
from tests.world.adversarial.sources import HostileBucket
from tests.world.load import measure
from tests.world.machines import ZONES, Host
from wdrip import names
from wdrip.clients.ecs import Instance, MachineDisk
from wdrip.clients.ecs_assistant import CommandResult
from wdrip.clients.ecs_catalogue import Image, InstanceType, Zone
from wdrip.clients.errors import OutOfStockError
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.ros import Stack
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.config_file import Endpoints
from wdrip.models.config.provider import Provider
from wdrip.models.observation.cluster import MachineState
from wdrip.nodes.launcher import ExitCode

Ended = tuple[int, str]
"""Exit code and log of a script."""

MARKET_PRICE = 0.1
"""Of any spot instance."""

_OUTPUTS = {
    "VSwitchIds": {zone: f"vsw-{zone}" for zone in ZONES},
    **dict.fromkeys(("VpcId", "SecurityGroupId", "MasterRole", "WorkerRole"), "simulated"),
    "PublicEndpoint": "192.0.2.1",
    "PrivateEndpoint": "192.168.0.250",
}


class Scripts:
    """What the product's scripts do on a machine, and how they end when the cluster is in their way.

    The scripts themselves run only in the tests on real machines: change this when their messages change.
    """

    def __init__(self, cluster: SharedCluster, sleep: Callable[[float], None]) -> None:
        self._cluster, self._sleep = cluster, sleep

    def run(self, host: Host, name: str, script: str) -> Ended:
        """Run the operation of that name to its end."""
        match name:
            case "join-worker" | "join-control-plane":
                return self._join(host, _registration(_parameter(script, "KUBEADM_YAML")))
            case "configure-pod-network":
                return self._await_pod_cidr(host, int(_parameter(script, "SECONDS")))
            case "check-pod":
                self._sleep(10)
                return (
                    (0, "") if host.kubelet_works else (ExitCode.NOT_IN_TIME, "ERROR: the pod did not start")
                )
            case "measure-load":
                return 0, measure(host)
            case "probe-pod-network":
                return 0, "wdrip-peer 192.168.0.1 reached\n"
            case "read-notice" if host.ends:
                return 0, f"wdrip-seconds-left {(host.ends - self._cluster.now()).total_seconds():.0f}\n"
            case "find-unelected":
                return 0, ""
            case "restart-controllers":
                return self._restart_controllers(host)
            case "repair-joins":
                return self._upload_configs(_parameter(script, "DAMAGED").split())
        raise AssertionError(f"not simulated: the operation {name}")

    def _join(self, host: Host, registration: Registration) -> Ended:
        cluster, name = self._cluster, host.node_name
        self._sleep(10)
        if not cluster.serves():
            return _failed_join("preflight: couldn't validate the identity of the API Server")
        if error := cluster.join_objects_error():
            return _failed_join(f"preflight: {error}")
        if not self._wait(300, lambda: cluster.leading_master() is not None):
            # Nobody signs the kubelet's certificate.
            return _failed_join("kubelet-start: timed out waiting for the condition")
        if host.id not in cluster.hosts:
            return _failed_join("the machine is gone")
        resumed = not host.blank and name in cluster.nodes
        host.blank, cluster.registrations[host.id] = False, registration
        cluster.add_node(host.id)
        if not self._wait(120, lambda: host.kubelet_works):
            return _failed_join("kubelet-start: timed out waiting for the condition")
        if not self._wait(45, lambda: name in cluster.nodes):
            if refusal := cluster.refusal(Write.CREATE_NODE, name):
                journal = f'Unable to register node "{name}" with API server: {refusal}'
                return 1, f"ERROR: the kubelet cannot register: {journal}"
            if not self._wait(75, lambda: name in cluster.nodes):
                return _failed_join(
                    "kubelet-start: error uploading crisocket: timed out waiting for the condition"
                )
        if (refusal := cluster.refusal(Write.UPDATE_NODE, name)) and not (resumed and host.node_pool):
            words = f'error uploading crisocket: error patching node "{name}" through apiserver: {refusal}'
            return _failed_join(f"kubelet-start: {words}")
        return 0, "This node has joined the cluster"

    def _await_pod_cidr(self, host: Host, seconds: int) -> Ended:
        def has_one() -> bool:
            node = self._cluster.nodes.get(host.node_name)
            return node is not None and node.has_pod_cidr

        if not seconds or self._wait(seconds, has_one):
            return 0, ""
        return (
            ExitCode.NOT_IN_TIME,
            f"ERROR: the node {host.node_name} has no podCIDR; is the controller manager running?",
        )

    def _restart_controllers(self, host: Host) -> Ended:
        host.controllers = True
        self._sleep(30)
        if self._cluster.leading_master() is None:
            return ExitCode.NOT_IN_TIME, "ERROR: kube-controller-manager runs but gets no lease"
        return 0, ""

    def _upload_configs(self, config_maps: Sequence[str]) -> Ended:
        for name in config_maps:
            self._cluster.config_maps.pop(name, None)
            if refusal := self._cluster.refusal(Write.CREATE_CONFIG_MAP, name):
                return 1, f"ERROR: cannot write ConfigMap {name}: unable to create ConfigMap: {refusal}"
            self._cluster.upload_config(name)
        return 0, ""

    def _wait(self, seconds: float, is_done: Callable[[], bool]) -> bool:
        for _ in range(4):
            if is_done():
                return True
            self._sleep(seconds / 4)
        return is_done()


def _parameter(script: str, name: str) -> str:
    words = shlex.shlex(script.partition(f"\nWDRIP_{name}=")[2], posix=True)
    words.whitespace_split = True
    return next(words)


def _registration(kubeadm_yaml: str) -> Registration:
    node = yaml.load(kubeadm_yaml, yaml.CSafeLoader)["nodeRegistration"]
    arguments = node["kubeletExtraArgs"]
    labels = dict(label.split("=") for label in arguments["node-labels"].split(","))
    external = [UNINITIALIZED.json] if arguments.get("cloud-provider") == "external" else []
    return Registration(labels, (*node.get("taints", ()), *external))


def _failed_join(error: str) -> Ended:
    return 1, f"ERROR: kubeadm join failed: {f'error execution phase {error}'[:400]}"


class Ecs:
    """The calls of `EcsClient` that the real steps make."""

    def __init__(
        self,
        cluster: SharedCluster,
        record: ClusterRecord,
        timeline: Timeline,
        judge: SharedJudge,
    ) -> None:
        self._cluster, self._timeline, self._judge = cluster, timeline, judge
        self._scripts = Scripts(cluster, timeline.sleep)
        self._tags = {names.TAG_CLUSTER: record.name, names.TAG_CLUSTER_UID: record.uid}
        self._names: dict[str, str] = {}
        self._limited: dict[str, bool] = {}
        self._added_tags: dict[str, dict[str, str]] = {}
        self._results: list[CommandResult] = []

    def instances(self, *, tags: Mapping[str, str] | None = None, ids: Sequence[str] = ()) -> list[Instance]:
        retired = {
            key: host.state for key, host in self._cluster.hosts.items() if host.role == names.ROLE_RETIRED
        }
        if tags is not None and ids:
            return [found for found in self.instances(ids=ids) if tags.items() <= found.tags.items()]
        if tags is not None:
            return list(map(self._instance, (*self._cluster._listed(), *retired.values())))
        found = self._cluster._looked_up(ids)
        for why in found.failed.values():
            raise TemporaryError(why)
        return list(map(self._instance, (*found.found, *(retired[key] for key in ids if key in retired))))

    def instance(self, instance_id: str) -> Instance | None:
        return next(iter(self.instances(ids=[instance_id])), None)

    def _instance(self, machine: MachineState) -> Instance:
        tags = {**self._tags, names.TAG_ROLE: machine.role, names.TAG_NODE_POOL: machine.node_pool}
        tags |= {names.TAG_SPEC: machine.spec} if machine.spec else {}
        tags |= self._added_tags.get(machine.instance_id, {})
        if machine.instance_id in self._cluster.released:
            tags[names.TAG_DELETE_LOCAL_VOLUMES] = "true"
        strategy = "SpotWithPriceLimit" if self._limited.get(machine.instance_id) else "SpotAsPriceGo"
        return Instance(
            instance_id=machine.instance_id,
            name=self._names.get(machine.instance_id, ""),
            status=machine.status,
            private_ip=machine.private_ip,
            zone_id=machine.zone_id,
            type_id=self._cluster.types.get(machine.instance_id, TYPE),
            image_id="image",
            vpc_id="simulated",
            tags=tags if machine.is_confirmed else {},
            created=machine.created,
            lock=machine.lock,
            spot=machine.spot,
            spot_strategy=strategy if machine.spot else "NoSpot",
            charge_type="PrePaid" if machine.subscribed_until else "PostPaid",
            expires=machine.subscribed_until,
        )

    def zones(self) -> list[Zone]:
        return [Zone(zone, frozenset(CPUS), frozenset({"cloud_essd"})) for zone in ZONES]

    def instance_types(self) -> list[InstanceType]:
        return list(map(self.instance_type, CPUS))

    def instance_type(self, type_id: str) -> InstanceType:
        return InstanceType(type_id, CPUS[type_id], 8.0, "X86")

    def run_instance(
        self,
        *,
        name: str,
        type_id: str,
        zone_id: str,
        tags: Mapping[str, str],
        client_token: str,
        **more: Any,
    ) -> str:
        spot = more["spot"] is not None
        limit = spot and more["spot"].price_limit
        if (
            not self._cluster.in_stock
            or zone_id in self._cluster.sold_out
            or (spot and self._cluster.spot_sold_out)
            or (limit and limit < MARKET_PRICE)
        ):
            raise OutOfStockError("OperationDenied.NoStock: the type is sold out")
        host = self._cluster.add_host(client_token, zone_id, tags[names.TAG_ROLE], tags[names.TAG_NODE_POOL])
        self._names[host.id], host.spot = name, spot
        self._limited[host.id] = bool(limit)
        self._cluster.types[host.id], host.spec = type_id, tags.get(names.TAG_SPEC, "")
        self._judge.look()
        self._timeline.count_write()
        return host.id

    def delete_instance(self, instance_id: str) -> None:
        if host := self._cluster.hosts.get(instance_id):
            if host.subscribed_until:
                raise PermanentError("ChargeTypeViolation: the machine is a subscription")
            self._judge.allow("deletes", host.node_name)
            self._cluster.delete_host(instance_id)
            self._timeline.count_write()

    def tag_instances(self, instance_ids: Sequence[str], tags: Mapping[str, str]) -> None:
        for host in map(self._host, instance_ids):
            host.spec, host.role = tags.get(names.TAG_SPEC, host.spec), tags.get(names.TAG_ROLE, host.role)
            self._added_tags.setdefault(host.id, {}).update(tags)
        self._timeline.count_write()

    def image(self, image_id: str) -> Image:
        return Image(image_id, image_id, "Available", 20)

    def own_disks(self, instance_id: str) -> list[MachineDisk]:
        return [MachineDisk(f"d-{instance_id}", "", 40, False, "")]

    def system_disk_gigabytes(self, _instance_id: str) -> int:
        return 40

    def stop_instance(self, instance_id: str, **_: Any) -> None:
        host = self._host(instance_id)
        self._judge.allow("stops", host.node_name)
        host.status = "Stopped"
        self._timeline.count_write()

    def start_instance(self, instance_id: str) -> None:
        self._host(instance_id).status = "Running"

    def replace_system_disk(self, instance_id: str, *_: Any) -> None:
        host = self._host(instance_id)
        self._judge.allow("wipes", host.node_name)
        self._cluster.wipe(host)
        self._timeline.count_write()
        self._timeline.sleep(60)

    def _host(self, instance_id: str) -> Host:
        if instance_id not in self._cluster.hosts:
            raise PermanentError(f"InvalidInstanceId.NotFound: {instance_id}")
        return self._cluster.hosts[instance_id]

    def system_events(self, instance_ids: Sequence[str]) -> list:
        return []

    def assistant_heartbeat(self, instance_id: str) -> None:
        return None

    def assistant_ready(self, instance_id: str) -> bool:
        host = self._cluster.hosts.get(instance_id)
        return host is not None and self._cluster.answers(host)

    def run_command(self, instance_id: str, script: str, *, name: str, **_: Any) -> str:
        if not self.assistant_ready(instance_id):
            raise TemporaryError(f"the Cloud Assistant of {instance_id} does not answer")
        code, log = self._scripts.run(self._cluster.hosts[instance_id], name, script)
        if instance_id in self._cluster.hosts:
            result = CommandResult(instance_id, "Failed" if code else "Success", code, log, 0, "", "")
        else:
            result = CommandResult(instance_id, "Failed", None, "", 0, "InstanceReleased", "")
        self._results.append(result)
        return str(len(self._results) - 1)

    def command_result(self, invocation: str, _instance_id: str) -> CommandResult:
        return self._results[int(invocation)]


class SimulatedClients:
    """See `activities.support.clients.Clients`."""

    def __init__(
        self,
        cluster: SharedCluster,
        record: ClusterRecord,
        bucket: HostileBucket,
        timeline: Timeline,
        judge: SharedJudge,
    ) -> None:
        self._cluster, self._bucket, self._sleep = cluster, bucket, timeline.sleep
        self._ecs = Ecs(cluster, record, timeline, judge)
        self._server = ApiServer(cluster, judge, timeline.count_write)

    def provider(self, key: str) -> Provider:
        """See `Clients`."""
        return Provider(
            key,
            self._cluster.access_key,
            SecretStr("secret"),
            "bucket",
            "cn-hangzhou",
            Endpoints(),
            Path(),
            "exact",
        )

    def install(self, patch: pytest.MonkeyPatch) -> None:
        """Stand in for what has no bearing on the API: software, keys, and etcd's own reports."""
        patch.setattr(run_command, "launch", lambda operation, _seconds: [operation.script])
        patch.setattr(cluster_api, "read_session_bundle", read_encrypted_bundle)
        patch.setattr(bootstrap, "install_package", lambda *_, **__: self._sleep(40))
        patch.setattr(bootstrap, "prepare_identity", lambda *_: "simulated")
        patch.setattr(bootstrap, "hand_over_secrets", lambda *_: None)
        patch.setattr(
            observe, "query_masters", lambda *_, **__: MasterReports(*self._cluster._report_members())
        )
        patch.setattr(observe, "compare_members", lambda *_: ())

    def ecs(self, _provider: str) -> Ecs:
        return self._ecs

    def bucket(self, _provider: str) -> HostileBucket:
        return self._bucket

    def ros(self, _provider: str) -> SimpleNamespace:
        return SimpleNamespace(stack=self._stack)

    def _stack(self, stack_id: str) -> Stack:
        backends = self._cluster._seen_backends()
        if backends is None:
            raise TemporaryError("ROS does not answer")
        return Stack(
            stack_id, "c1", "UPDATE_COMPLETE", "", _OUTPUTS, {}, {BACKENDS_PARAMETER: ",".join(backends)}
        )

    @contextmanager
    def cluster(self, _server: str, _bundle: object) -> Iterator[ClusterApi]:
        yield ClusterApi(cast(Any, self._server))
