"""Nodes and pods on a real API server, as objects: what `benchmarks.crowd` measures wdrip against.

A process of its own. Its input is a line with the settings of `Crowd`. It fills the API server, prints a
line, and from then on writes what kubelets write: each Node's lease every ten seconds, its status every five
minutes. It also relays wdrip's connections, and answers each further line with the bytes that wdrip has read
and the number of leases that were renewed.
"""

import asyncio
import json
import random
import ssl
import sys
import time
from collections.abc import Coroutine
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from hashlib import sha256
from typing import Any

from aiohttp import ClientSession, TCPConnector

from wdrip import names
from wdrip.clients.kubernetes.api import NODES
from wdrip.models.observation.cluster import LEADER_LEASES

Json = dict[str, Any]

_LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
_SYSTEM_LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"
_PODS = "/api/v1/namespaces/default/pods"
_SYSTEM_PODS = "/api/v1/namespaces/kube-system/pods"
_SYSTEM_APPS = "/apis/apps/v1/namespaces/kube-system"
LEASE_SECONDS = 10
_LEADER_SECONDS = 2
_LEASES_PER_STATUS = 30
_PARALLEL_REQUESTS = 20
_IMAGES = 50
"""As many as a kubelet reports: most of a Node's size."""
_ALL_IMAGES = 200
"""Distinct images in the cluster. Identical lists on all Nodes would compress to almost nothing."""


@dataclass(frozen=True)
class Crowd:
    """What is on the API server, and how it is reached."""

    server: str
    """Address of the API server."""
    relay: str
    """Address at which wdrip reaches it through this process."""
    ca: str
    """Files in PEM: the cluster's CA, an administrator's certificate and key."""
    certificate: str
    key: str
    nodes: tuple[str, ...]
    """Names; the first is the master."""
    pods: int


class _Kubelets:
    def __init__(self, crowd: Crowd, session: ClientSession) -> None:
        self._crowd = crowd
        self._session = session
        self._gate = asyncio.Semaphore(_PARALLEL_REQUESTS)
        self.relayed = 0
        """Bytes from the API server to wdrip."""
        self.renewed = 0
        """Leases."""

    async def fill(self) -> None:
        """Create everything."""
        nodes = self._crowd.nodes
        await asyncio.gather(*map(self._register, nodes))
        await self._start_system(nodes[0])
        await asyncio.gather(*(self._start(pod, nodes[pod % len(nodes)]) for pod in range(self._crowd.pods)))

    async def _start_system(self, master: str) -> None:
        """Create the objects of kube-system that each pass reads."""
        name = f"kube-apiserver-{master}"
        pod = _pod(name, master)
        pod["metadata"] |= {
            "labels": {"component": "kube-apiserver"},
            "annotations": {"kubernetes.io/config.mirror": "1"},
        }
        await self._send("POST", _SYSTEM_PODS, pod)
        await self._send("PATCH", f"{_SYSTEM_PODS}/{name}/status", {"status": _running_status(name)})
        for plural, addon in (("daemonsets", "kube-proxy"), ("deployments", "coredns")):
            spec = {"selector": {"matchLabels": {"app": addon}}, "template": _pod(f"{addon}-0", "")}
            await self._send("POST", f"{_SYSTEM_APPS}/{plural}", {"metadata": {"name": addon}, "spec": spec})
        for leader in LEADER_LEASES:
            await self._send(
                "POST", _SYSTEM_LEASES, {"metadata": {"name": leader}, "spec": _lease_spec(master)}
            )

    async def _register(self, node: str) -> None:
        await self._send("POST", NODES, _node(node))
        await self._send("POST", _LEASES, {"metadata": {"name": node}, "spec": _lease_spec(node)})

    async def _start(self, number: int, node: str) -> None:
        name = f"service-{number % 100}-{_digest(str(number))[:10]}"
        pod = _pod(name, node)
        owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "service", "uid": "1"}
        pod["metadata"]["ownerReferences"] = [{**owner, "controller": True}]
        await self._send("POST", _PODS, pod)
        await self._send("PATCH", f"{_PODS}/{name}/status", {"status": _running_status(name)})

    async def report(self, node: str) -> None:
        """Renew the Node's lease and report its status as a kubelet does, until cancelled."""
        await asyncio.sleep(random.uniform(0, LEASE_SECONDS))
        count = random.randrange(_LEASES_PER_STATUS)
        while True:
            began = time.monotonic()
            await self._send("PATCH", f"{_LEASES}/{node}", {"spec": _lease_spec(node)})
            self.renewed += 1
            if count % _LEASES_PER_STATUS == 0:
                await self._send("PATCH", f"{NODES}/{node}/status", {"status": {"conditions": _conditions()}})
            count += 1
            await asyncio.sleep(began + LEASE_SECONDS - time.monotonic())

    async def lead(self, name: str) -> None:
        """Renew a leader's lease until cancelled. Otherwise wdrip would restart the controllers."""
        while True:
            await self._send("PATCH", f"{_SYSTEM_LEASES}/{name}", {"spec": _lease_spec(self._crowd.nodes[0])})
            await asyncio.sleep(_LEADER_SECONDS)

    async def _send(self, method: str, path: str, body: Json) -> None:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        url = names.api_server(self._crowd.server) + path
        async with (
            self._gate,
            self._session.request(
                method, url, data=json.dumps(body), headers={"Content-Type": kind}
            ) as answer,
        ):
            # A connection whose answer is not read would be closed.
            text = await answer.text()
            if answer.status >= 300:
                raise RuntimeError(f"{method} {path}: {text}")

    async def relay(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Pass one connection on to the API server."""
        above, back = await asyncio.open_connection(self._crowd.server, names.API_PORT)

        async def up() -> None:
            while part := await reader.read(2**16):
                back.write(part)
                await back.drain()
            back.close()

        async def down() -> None:
            while part := await above.read(2**16):
                self.relayed += len(part)
                writer.write(part)
                await writer.drain()
            writer.close()

        await asyncio.gather(_ignore_disconnect(up()), _ignore_disconnect(down()))


async def _ignore_disconnect(work: Coroutine[Any, Any, None]) -> None:
    """Ignore a closed connection, which either side may cause."""
    with suppress(ConnectionError):
        await work


def _digest(text: str) -> str:
    return sha256(text.encode()).hexdigest()


def _now() -> str:
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def _lease_spec(node: str) -> Json:
    return {"holderIdentity": node, "leaseDurationSeconds": 40, "renewTime": _now()}


def _conditions() -> list[Json]:
    now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    kinds = {"MemoryPressure": "False", "DiskPressure": "False", "PIDPressure": "False", "Ready": "True"}
    return [
        {
            "type": kind,
            "status": status,
            "reason": f"Kubelet{kind}",
            "message": f"kubelet reports {kind} as {status}",
            "lastHeartbeatTime": now,
            "lastTransitionTime": "2026-01-01T00:00:00Z",
        }
        for kind, status in kinds.items()
    ]


def _node(name: str) -> Json:
    address = name.partition(".i-")[0]
    room = {"cpu": "4", "memory": "7915928Ki", "pods": "110", "ephemeral-storage": "41151808Ki"}
    digests = [_digest(f"image {n}") for n in random.Random(name).sample(range(_ALL_IMAGES), _IMAGES)]
    images = [f"registry.example/team-{digest[:2]}/service-{digest[2:8]}" for digest in digests]
    return {
        "metadata": {
            "name": name,
            "labels": {
                "kubernetes.io/hostname": name,
                "kubernetes.io/os": "linux",
                "kubernetes.io/arch": "amd64",
                "topology.kubernetes.io/region": "cn-hangzhou",
                "topology.kubernetes.io/zone": "cn-hangzhou-k",
                "node.kubernetes.io/instance-type": "ecs.c6.xlarge",
            },
        },
        "status": {
            "addresses": [{"type": "InternalIP", "address": address}, {"type": "Hostname", "address": name}],
            "allocatable": room,
            "capacity": room,
            "conditions": _conditions(),
            "images": [
                {"names": [f"{image}@sha256:{digest}", f"{image}:v1.{digest[:3]}"], "sizeBytes": 123456789}
                for image, digest in zip(images, digests, strict=True)
            ],
        },
    }


def _pod(name: str, node: str) -> Json:
    probe = {"httpGet": {"path": "/healthz", "port": 8080}, "periodSeconds": 10}
    return {
        "metadata": {
            "name": name,
            "labels": {"app": name.rpartition("-")[0], "pod-template-hash": "5d4f8c7b9d"},
            "annotations": {"prometheus.io/scrape": "true", "prometheus.io/port": "8080"},
        },
        "spec": {
            "nodeName": node,
            "containers": [
                {
                    "name": "main",
                    "image": f"registry.example/team/{name.rpartition('-')[0]}:v1.2.3",
                    "env": [{"name": f"SETTING_{n}", "value": f"value-{n}" * 3} for n in range(15)],
                    "ports": [{"containerPort": 8080, "name": "http"}],
                    "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}},
                    "livenessProbe": probe,
                    "readinessProbe": probe,
                    "volumeMounts": [{"name": "settings", "mountPath": "/etc/settings"}],
                }
            ],
            "volumes": [{"name": "settings", "configMap": {"name": "settings"}}],
        },
    }


def _running_status(pod: str) -> Json:
    since = "2026-01-01T00:00:00Z"
    kinds = ("Initialized", "Ready", "ContainersReady", "PodScheduled")
    return {
        "phase": "Running",
        "startTime": since,
        "podIP": "172.16.0.7",
        "conditions": [{"type": kind, "status": "True", "lastTransitionTime": since} for kind in kinds],
        "containerStatuses": [
            {
                "name": "main",
                "ready": True,
                "restartCount": 0,
                "image": "registry.example/team/service:v1.2.3",
                "imageID": f"registry.example/team/service@sha256:{_digest(pod.rpartition('-')[0])}",
                "containerID": f"containerd://{_digest(pod)}",
                "state": {"running": {"startedAt": since}},
            }
        ],
    }


async def main() -> None:
    """Serve until the input ends."""
    settings = json.loads(await asyncio.to_thread(sys.stdin.readline))
    crowd = Crowd(**{**settings, "nodes": tuple(settings["nodes"])})
    context = ssl.create_default_context(cafile=crowd.ca)
    context.load_cert_chain(crowd.certificate, crowd.key)
    async with ClientSession(connector=TCPConnector(ssl=context)) as session:
        kubelets = _Kubelets(crowd, session)
        await kubelets.fill()
        server = await asyncio.start_server(kubelets.relay, crowd.relay, names.API_PORT)
        reports = [asyncio.create_task(kubelets.report(node)) for node in crowd.nodes]
        reports += [asyncio.create_task(kubelets.lead(name)) for name in LEADER_LEASES]
        # Until each has renewed its lease: filling may take minutes.
        await asyncio.sleep(LEASE_SECONDS)
        print("filled", flush=True)
        while await asyncio.to_thread(sys.stdin.readline):
            for task in reports:
                if task.done():
                    task.result()
            print(kubelets.relayed, kubelets.renewed, flush=True)
        server.close()
        for task in reports:
            task.cancel()


if __name__ == "__main__":
    asyncio.run(main())
