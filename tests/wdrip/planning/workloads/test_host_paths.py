"""A pod's own `hostPath` is local data, unless it belongs to the system or to an agent of every Node."""

from pathlib import Path

import pytest
import yaml

import wdrip
from wdrip.clients.kubernetes.objects.pods import pod_state
from wdrip.models.observation.workload import SAFE_LOCAL_VOLUMES
from wdrip.planning.facts.local_data import note_pods
from wdrip.planning.workloads.volumes import VolumeLocations

AGENTS = {
    "kube-proxy": "/run/xtables.lock /lib/modules",
    "calico": "/lib/modules /run/xtables.lock /var/run/calico /var/lib/calico /var/run/nodeagent /sys/fs/bpf "
    "/var/log/calico/cni /etc/cni/net.d /opt/cni/bin /var/lib/cni/networks",
    "cilium": "/var/run/cilium /var/run/netns /sys/fs/bpf /proc /run/cilium/cgroupv2 /opt/cni/bin "
    "/etc/cni/net.d /proc/sys/net /var/run/cilium/envoy/sockets",
    "flannel": "/run/flannel /opt/cni/bin /etc/cni/net.d /run/xtables.lock",
    "terway": "/var/run/ /opt/cni/bin/ /lib/modules /var/lib/cni/networks /var/lib/cni/terway "
    "/var/lib/kubelet/device-plugins /",
    "weave": "/var/lib/weave /var/lib/dbus /etc/machine-id /run/xtables.lock",
    "alibaba-csi": "/var/lib/kubelet/plugins_registry /var/lib/container /var/lib/kubelet /dev /var/log/ "
    "/etc /usr/",
    "node-exporter": "/proc /sys / /var/lib/node_exporter/textfile_collector",
    "fluent-bit": "/var/log /var/lib/docker/containers /etc/machine-id /var/lib/fluent-bit "
    "/var/fluent-bit/state",
    "filebeat": "/var/lib/filebeat-data /var/lib/filebeat-filebeat-logging-data /var/log",
    "logtail": "/var/run / /sys /var/lib/kube-system-logtail-ds/checkpoint "
    "/var/lib/ilogtail-ilogtail-ds/checkpoint /etc/ilogtail-ilogtail-ds/checkpoint",
    "promtail": "/run/promtail /var/log/pods",
    "nvidia": "/var/lib/kubelet/device-plugins /run/nvidia/mps /run/nvidia/mps/shm /var/run/cdi "
    "/usr/local/nvidia /var/lib/kubelet/pod-resources /dev/char /dev/nvidia0",
    "node-problem-detector": "/var/log/ /dev/kmsg /etc/localtime /usr/share/zoneinfo/Asia/Shanghai",
    "an LVM driver": "/dev/mapper/control /dev/disk/by-id /run/lvm /etc/lvm",
    "velero": "/var/lib/kubelet/pods /var/lib/kubelet/plugins",
    "a build": "/var/run/docker.sock /srv/agent/agent.sock /tmp",
}
"""The paths that common agents mount. The tests mount each writable, even if its manifest does not."""


def pod(*paths, name="db-0", owner="StatefulSet", phase="Running", mount=None, source=None, **metadata):
    volumes = [
        {"name": f"v{n}", "hostPath": {"path": path, **(source or {})}} for n, path in enumerate(paths)
    ]
    mounts = [{"name": volume["name"], **(mount or {})} for volume in volumes]
    owners = [{"kind": owner, "name": "db", "controller": True}] if owner else []
    metadata = {"namespace": "shop", "name": name, "ownerReferences": owners} | metadata
    return {
        "metadata": {"creationTimestamp": "2026-01-01T00:00:00Z", **metadata},
        "spec": {"nodeName": "n", "volumes": volumes, "containers": [{"volumeMounts": mounts}]},
        "status": {"phase": phase},
    }


def find(*pods, remembered=()):
    data = VolumeLocations((), ()).find_data("n", list(map(pod_state, pods)), remembered)
    return [volume.describe() for volume in data.volumes]


def remember(*pods, before=()):
    return note_pods(before, list(map(pod_state, pods)))


@pytest.mark.parametrize("agent", AGENTS)
def test_common_agents_have_no_data(agent):
    assert find(pod(*AGENTS[agent].split(), owner="DaemonSet")) == []


def test_wdrips_own_daemon_sets_have_no_data():
    texts = [path.read_text() for path in Path(wdrip.__file__).parent.rglob("*.yaml")]
    objects = [one for text in texts if "hostPath" in text for one in yaml.safe_load_all(text)]
    pods = [
        pod() | {"spec": one["spec"]["template"]["spec"]} for one in objects if one["kind"] == "DaemonSet"
    ]
    assert any(pod_state(one).host_paths for one in pods)
    assert find(*pods) == []


@pytest.mark.parametrize(
    "path",
    [
        *("/data", "/mnt", "/mnt/disk1/mysql", "/srv/db", "/home/git", "/opt/local-data", "/root/db.sqlite"),
        *("/var/lib/mysql", "/var/lib/rook", "/usr/local/mysql/data", "/usr/share/elasticsearch/data"),
        *("/tmp/redis", "/etcd-data", "/runner", "/library", "/var/logbook", "/var/lib/docker-registry"),
        *("/dev/vdb", "/dev/nvme1n1", "/dev/disk/by-id/virtio-1"),
    ],
)
def test_any_other_writable_path_has_data(path):
    assert find(pod(path)) == [f"hostPath {path} of pod shop/db-0"]


def test_a_daemon_set_that_stores_data_counts():
    longhorn = pod("/boot/", "/dev/", "/proc/", "/etc/", "/var/lib/longhorn/", name="lh", owner="DaemonSet")
    assert find(longhorn) == ["hostPath /var/lib/longhorn of pod shop/lh"]


@pytest.mark.parametrize(
    ("found", "path"),
    [
        (pod("/", mount={"subPath": "srv/db"}), "/srv/db"),
        (pod("//var/log/../lib/mysql/"), "/var/lib/mysql"),
        (pod("/srv/db", owner=""), "/srv/db"),
        (pod("/srv/db", phase="Failed"), "/srv/db"),
        (pod("/srv/db", owner="Job"), "/srv/db"),
        (pod("/srv/db", owner="Node", annotations={"kubernetes.io/config.mirror": "1"}), "/srv/db"),
        (pod("/srv/db", annotations={"cluster-autoscaler.kubernetes.io/safe-to-evict": "true"}), "/srv/db"),
    ],
    ids=["sub path", "dots", "bare pod", "evicted", "running Job", "a user's static pod", "safe to evict"],
)
def test_data_is_found_however_it_is_mounted(found, path):
    assert find(found) == [f"hostPath {path} of pod shop/db-0"]


@pytest.mark.parametrize(
    "found",
    [
        pod("/srv/db", mount={"readOnly": True}),
        pod("/srv/db", source={"type": "Socket"}),
        pod("/srv/db", owner="Job", phase="Succeeded"),
        pod("/srv/db", owner="Job", phase="Failed"),
        pod("/srv/db", annotations={SAFE_LOCAL_VOLUMES: "cache, v0"}),
        pod(
            "/var/lib/etcd",
            owner="Node",
            labels={"tier": "control-plane"},
            annotations={"kubernetes.io/config.mirror": "1"},
        ),
    ],
    ids=["read-only", "socket", "finished Job", "failed Job", "declared disposable", "etcd"],
)
def test_mounts_without_data(found):
    assert (find(found), remember(found)) == ([], ())


def test_a_sidecar_counts_and_an_init_container_does_not():
    found = pod("/srv/db")
    found["spec"]["initContainers"] = found["spec"].pop("containers")
    assert find(found) == []
    found["spec"]["initContainers"][0]["restartPolicy"] = "Always"
    assert find(found) == ["hostPath /srv/db of pod shop/db-0"]


def test_data_outlasts_its_pod_unless_that_was_a_job():
    remembered = remember(pod("/srv/db"), pod("/srv/scratch", name="job", owner="Job"))
    assert find(remembered=remember(before=remembered)) == ["hostPath /srv/db of pod shop/db-0"]


def test_only_its_own_namespace_can_declare_a_remembered_directory_disposable():
    remembered, safe = remember(pod("/srv/db")), {SAFE_LOCAL_VOLUMES: "v0"}
    assert remember(pod("/srv/db", annotations=safe, namespace="other"), before=remembered)
    assert remember(pod("/srv/db"), pod("/srv/db", name="b", annotations=safe), before=remembered)
    assert remember(pod("/srv/db", name="b", annotations=safe), before=remembered) == ()
