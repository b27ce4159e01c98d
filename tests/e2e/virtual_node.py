"""A worker node that is a virtual machine, in a pool of its own. Its cluster's master is a container."""

import json
from collections.abc import Callable
from datetime import UTC, datetime
from functools import partial

from alibabacloud_ecs20140526 import models
from alibabacloud_ecs20140526.client import Client

from tests.e2e.live_cluster import LiveCluster, answered
from tests.e2e.serving import REQUEST, answers, busybox_image, in_pod
from tests.localcloud.machines.virtual import JOURNAL, read_consoles
from wdrip import names
from wdrip.clients.alibaba import sdk_config

POOL = "virtual"
BOOT_ID = "cat /proc/sys/kernel/random/boot_id"
_JOIN_SECONDS = 900
_BOOT_SECONDS = 400
"""For a shutdown and a boot, and again for the pods to run."""
_DISK = {"size": "20G", "type": "cloud_essd", "performanceLevel": "PL0"}

# No CPU limit: under emulation, even runc would take minutes within a small one.
WEB = f"""
apiVersion: v1
kind: Service
metadata: {{name: web}}
spec: {{selector: {{app: web}}, ports: [{{port: 80, targetPort: 8080}}]}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {{name: web}}
spec:
  selector: {{matchLabels: {{app: web}}}}
  template:
    metadata: {{labels: {{app: web}}}}
    spec:
      terminationGracePeriodSeconds: 0
      tolerations: [{{operator: Exists}}]
      containers:
      - name: web
        image: {busybox_image()}
        imagePullPolicy: Never
        command: [/bin/busybox, sh, -c]
        args: ["trap exit TERM; mkdir /w; hostname >/w/index.html; busybox httpd -f -p 8080 -h /w & wait"]
        resources: {{requests: {{memory: 64Mi}}, limits: {{memory: 64Mi}}}}
"""


class VirtualNode:
    """The one machine of the pool. Its attributes are known after `join`."""

    def __init__(self, cluster: LiveCluster, image: str) -> None:
        self.cluster, self.image = cluster, image
        self.instance_id = self.name = ""
        self.until = cluster.stack.until
        self._consoles: dict[str, str] = {}
        provider = cluster.stack.provider
        self._ecs = Client(sdk_config(provider, provider.endpoints.ecs))

    def join(self) -> None:
        """Create the pool, and wait for its Node. Fails as soon as wdrip gives the first machine up."""
        infra = {
            "desiredCapacity": 1,
            "instanceType": "ecs.c6.large",
            "imageId": self.image,
            "dataDisks": [
                _DISK | {"containerStorage": True},
                _DISK | {"mountPath": "/mnt/data", "size": "30G"},
            ],
        }
        # The taint keeps CoreDNS away, whose probes would fail under emulation.
        taints = [{"key": "example.com/virtual", "effect": "NoSchedule"}]
        spec = {"infra": infra, "taints": taints, "drain": {"timeoutSeconds": 30}}
        pool = {"apiVersion": "alibabacloud.com/v1", "kind": "NodePool", "metadata": {"name": POOL}}
        began = datetime.now(UTC)
        self.cluster.kubectl("create", "-f", "-", stdin=json.dumps(pool | {"spec": spec}))
        self.until(
            partial(self._has_joined, began), _JOIN_SECONDS, f"a Ready Node with the image {self.image}"
        )
        # From now on, the Node must recover by itself, and wdrip must not restart it for being slow.
        self.cluster.kubectl("annotate", "node", self.name, "wdrip/paused=true")

    def _has_joined(self, began: datetime) -> bool:
        self._read_consoles()
        machines = self.cluster.machines(names.ROLE_WORKER, POOL)
        if machines and not self.instance_id:
            self.instance_id = machines[0].instance_id
        if not self.instance_id:
            return False
        assert [machine.instance_id for machine in machines] == [self.instance_id], "the join has failed"
        self.name = names.node_name(machines[0].private_ip, self.instance_id)
        status = self.cluster.get("nodepool", POOL).get("status", {})
        if (status.get("phase"), status.get("readyReplicas")) != ("Ready", 1):
            return False
        # The Node is Ready before the step ends, and a power cut would make wdrip repeat that step.
        return "GrowPools" in self.cluster.steps(began)

    def remove(self) -> None:
        """Delete the pool, and wait until its machine is gone."""
        selector = f"{names.TAG_NODE_POOL}={POOL}"
        self.cluster.kubectl("delete", "nodepool", POOL, "--ignore-not-found", "--wait=false")
        for name in self.cluster.kubectl("get", "nodes", "-l", selector, "-o", "name").split():
            self.cluster.kubectl("annotate", name, "wdrip/paused-")
        listed = partial(self.cluster.kubectl, "get", "nodepool", POOL, "--ignore-not-found")
        self.until(lambda: not listed(), _JOIN_SECONDS, "the pool to be deleted")
        assert self.cluster.machines(names.ROLE_WORKER, POOL) == []

    def run(self, script: str) -> str:
        """Return the output of a script on the machine. Asserts success."""
        return self.cluster.succeed(self.instance_id, f"#!/bin/bash\nset -euo pipefail\n{script}", 180)

    def reboot(self, *, cut_power: bool) -> None:
        """Reboot the machine through the cloud's API, and wait until it takes commands again."""
        self._ecs.reboot_instance(
            models.RebootInstanceRequest(instance_id=self.instance_id, force_stop=cut_power)
        )
        status = lambda: self.cluster.machines(names.ROLE_WORKER, POOL)[0].status  # noqa: E731
        self.until(lambda: status() == "Running", _BOOT_SECONDS, "the machine to boot")

    def condition(self, type_: str = "Ready") -> dict[str, str]:
        return dict(self.cluster.condition(type_, "node", self.name))

    def await_serving(self) -> None:
        """Wait until the kubelet of the present boot is Ready, and its pod answers the master's."""
        boot = self.run(BOOT_ID).strip()

        def is_ready() -> bool:
            reported = self.cluster.get("node", self.name)["status"]["nodeInfo"]["bootID"]
            return reported == boot and self.condition()["status"] == "True"

        self.until(is_ready, _BOOT_SECONDS, f"{self.name} to be Ready")
        self.await_pod_traffic(_BOOT_SECONDS)

    def await_pod_traffic(self, seconds: float) -> None:
        """Wait until the master's pod reaches this Node's pod."""

        def is_reached() -> bool:
            own, other = self.web_pod(), self.web_pod(on_master=True)
            address = own["status"].get("podIP")
            assert address
            ask = f"{REQUEST} | busybox nc -w 3 {address} 8080 | busybox tail -n 1"
            return in_pod(self.cluster, other["metadata"]["name"], ask) == own["metadata"]["name"]

        self.until(answered(is_reached), seconds, f"the pod on {self.name} to answer the master's pod")

    def await_service_by_name(self) -> None:
        """Wait until this Node's pod resolves the Service, and reaches both pods through it."""
        pods = [self.web_pod(on_master)["metadata"]["name"] for on_master in (False, True)]
        ask = (
            "address=$(busybox nslookup web.default.svc.cluster.domain | busybox sed -n 's/^Address: //p')\n"
            f"for i in 1 2 3 4 5 6 7 8; do {REQUEST} | busybox nc -w 3 $address 80 | busybox tail -n 1; done"
            " | busybox sort -u"
        )
        both = partial(answers, partial(in_pod, self.cluster, pods[0], ask), {"\n".join(sorted(pods))})
        self.until(both, 180, f"the pod on {self.name} to reach both pods of the Service")

    def web_pod(self, on_master: bool = False) -> dict:
        selector = f"spec.nodeName{'!=' if on_master else '='}{self.name}"
        pods = self.cluster.get("pods", "-l", "app=web", "--field-selector", selector)["items"]
        assert len(pods) == 1, pods
        return pods[0]

    def explanations(self) -> dict[str, Callable[[], object]]:
        """Return what to read after a failure, by title."""
        kubectl, wdrip = self.cluster.kubectl, self.cluster.stack.wdrip
        units = "containerd kubelet wdrip-pod-network wdrip-mount-disks"
        return {
            "consoles": self._read_consoles,
            "operations": lambda: wdrip("get", "-r", "operations", "-n", self.cluster.name).out,
            "pool": lambda: json.dumps(self.cluster.get("nodepool", POOL).get("status"), indent=1),
            "stored logs": lambda: wdrip("logs", self.cluster.name).out,
            "pods": partial(kubectl, "get", "pods", "--all-namespaces", "-o", "wide"),
            "Node": partial(kubectl, "describe", "node", self.name),
            "journal": partial(self.run, JOURNAL),
            "services": partial(
                self.run, f"for unit in {units}; do journalctl -u $unit -n 20 -o cat | cut -c-280; done"
            ),
            "operations on the machine": partial(self.run, "tail -n 15 /var/lib/wdrip/operations/*/log"),
        }

    def _read_consoles(self) -> str:
        # Remembered, because wdrip deletes a machine whose join fails.
        self._consoles |= read_consoles(self.cluster.stack.state / "cloud")
        return "\n".join(f"--- {machine}\n{text}" for machine, text in self._consoles.items())
