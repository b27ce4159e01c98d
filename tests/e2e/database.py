"""A database whose only data is on a local volume of a pool's only machine."""

from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Self

from tests.e2e.live_cluster import JOINED_SECONDS, LiveCluster, answered
from wdrip import names

_MANIFEST = """
apiVersion: v1
kind: PersistentVolume
metadata: {name: NAME}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  storageClassName: NAME
  local: {path: /var/lib/database}
  nodeAffinity:
    required:
      nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [NODE]}]}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: NAME}
spec:
  serviceName: NAME
  selector: {matchLabels: {app: NAME}}
  template:
    metadata: {labels: {app: NAME}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: database
        image: IMAGE
        imagePullPolicy: Never
        command: [/bin/busybox, sleep, "86400"]
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {storageClassName: NAME, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
"""
_ROW = "the only copy"
_HELD_SECONDS = 900
"""Healing takes about six minutes to try a restart and a reboot."""


@dataclass(frozen=True)
class Database:
    """A StatefulSet with one pod, which has written one row."""

    cluster: LiveCluster
    name: str
    pool: str
    instance_id: str
    node: str
    pod_uid: str
    started: datetime

    @classmethod
    def start(cls, cluster: LiveCluster, name: str, pool: str, image: str) -> Self:
        (machine,) = cluster.machines(names.ROLE_WORKER, pool)
        node, pod = names.node_name(machine.private_ip, machine.instance_id), f"{name}-0"
        cluster.succeed(machine.instance_id, "mkdir -p /var/lib/database")
        manifest = _MANIFEST.replace("NAME", name).replace("NODE", node).replace("IMAGE", image)
        cluster.kubectl("apply", "-f", "-", stdin=manifest)
        cluster.kubectl("rollout", "status", f"statefulset/{name}", "--timeout=180s")
        cluster.kubectl("exec", pod, "--", "/bin/busybox", "sh", "-c", f"echo {_ROW} >/data/rows")
        uid = cluster.get("pod", pod)["metadata"]["uid"]
        return cls(cluster, name, pool, machine.instance_id, node, uid, datetime.now(UTC))

    @property
    def consent(self) -> tuple[str, ...]:
        """The arguments of kubectl that allow wdrip to delete the data."""
        return "annotate", "node", self.node, "wdrip/delete-local-volumes=true"

    def is_named_in(self, text: str) -> bool:
        """True if the text has the claim, the pod and the command that gives consent."""
        parts = f"default/data-{self.name}-0", f"pod {self.name}-0", f"kubectl {' '.join(self.consent)}"
        return all(part in " ".join(text.split()) for part in parts)

    def await_report(self) -> None:
        """Wait until an Event names the database, and `wdrip status` does too and asks for a user."""
        cluster, stack = self.cluster, self.cluster.stack

        def has_event() -> bool:
            return any(self.is_named_in(event.get("message", "")) for event in cluster.get("events")["items"])

        stack.until(answered(has_event), _HELD_SECONDS, f"an Event that names {self.name}")
        shown = answered(lambda: self.is_named_in(stack.wdrip("status", cluster.name, fails=1).out))
        stack.until(shown, 120, f"`wdrip status` to name {self.name}")

    def assert_data_is_intact(self) -> None:
        assert self.cluster.succeed(self.instance_id, "cat /var/lib/database/rows").strip() == _ROW

    def assert_undisturbed(self) -> None:
        """Assert that its first pod still runs and reads the row."""
        pod = f"{self.name}-0"
        assert self.cluster.get("pod", pod)["metadata"]["uid"] == self.pod_uid
        assert self.cluster.kubectl("exec", pod, "--", "/bin/busybox", "cat", "/data/rows").strip() == _ROW

    def break_kubelet(self) -> None:
        """Damage the kubelet's configuration, which neither a restart nor a reboot repairs."""
        script = "echo '{damaged' >/var/lib/kubelet/config.yaml; systemctl restart --no-block kubelet"
        self.cluster.succeed(self.instance_id, script)

    def await_machine_beside(self) -> None:
        """Wait until the pool has another Ready Node."""
        selector = f"{names.TAG_NODE_POOL}={self.pool}"
        joined = answered(lambda: bool(set(self.cluster.ready_nodes(selector)) - {self.node}))
        self.cluster.stack.until(joined, _HELD_SECONDS, f"another Node in {self.pool}")

    def give_up(self) -> None:
        """Consent to the loss, and wait until the machine is replaced and the history names the claim."""
        cluster = self.cluster
        cluster.kubectl(*self.consent)
        cluster.stack.until(
            lambda: cluster.ecs.instance(self.instance_id) is None, JOINED_SECONDS, "the machine's deletion"
        )
        cluster.await_pool(self.pool, 1, JOINED_SECONDS)
        deleted = f"deleted local volumes: {self.name} (claim default/data-{self.name}-0)"
        cluster.stack.until(lambda: deleted in str(cluster.operations()), 60, "the volume in the history")
