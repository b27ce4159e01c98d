"""The files and directories that each script changes on a machine, itself or through the programs it runs.

The launcher syncs them, and then the script's result, before it reports that result. Scripts that are not
listed sync nothing, and their results do not outlive a reboot: they only read, write to etcd, or work on
temporary files.

A directory is synced with all that it holds, so none may hold a pod's files or a network mount. Container
images are synced by `finish_import` in snapshotter.sh, and the work of a user's commands by run-setup.sh.
"""

from collections.abc import Mapping
from types import MappingProxyType

_UNITS = "/etc/systemd/system"
_PROGRAMS = "/usr/local/lib/wdrip"
_SETTINGS = "/etc/wdrip"
_KUBERNETES = "/etc/kubernetes"
_CONTAINERD = "/etc/containerd"
_KUBELET_KEYS = "/var/lib/kubelet/pki"
_SETUP = "/var/lib/wdrip/setup"

_HOSTS = ("/etc/hosts", "/etc/cloud/cloud.cfg.d/99-wdrip.cfg")
_SECRETS = (_KUBERNETES, "/etc/etcd", _SETTINGS, _KUBELET_KEYS, _SETUP)
_ETCD = ("/etc/etcd", "/var/lib/etcd", _UNITS)
_KUBEADM = (
    _KUBERNETES,
    _KUBELET_KEYS,
    "/var/lib/kubelet/config.yaml",
    "/var/lib/kubelet/instance-config.yaml",
    "/var/lib/kubelet/kubeadm-flags.env",
)

SYNCED_PATHS: Mapping[str, tuple[str, ...]] = MappingProxyType(
    {
        "prepare-identity": ("/var/lib/wdrip/identity.key", "/var/lib/wdrip/identity.crt"),
        "prepare-disks": (_PROGRAMS, _UNITS),
        "receive-secrets": _SECRETS,
        "configure-registries": (_CONTAINERD,),
        "install-package": ("/usr/local/bin", "/opt/cni/bin", _PROGRAMS, _UNITS, _SETTINGS, _CONTAINERD),
        "install-addon": (),
        "load-images": ("/usr/local/bin/kubeadm",),
        "run-setup": (_SETUP, _CONTAINERD, _UNITS),
        "set-endpoint-address": _HOSTS,
        "start-first-etcd": _ETCD,
        "start-joining-etcd": _ETCD,
        "init-control-plane": _KUBEADM,
        "join-cluster": (*_KUBEADM, *_HOSTS, _SETTINGS),
        "configure-pod-network": (
            _PROGRAMS,
            _UNITS,
            _SETTINGS,
            "/etc/cni/net.d",
            "/var/lib/wdrip/pod-network.nodes",
        ),
        "install-recorder": (_PROGRAMS, _UNITS),
        "restart-services": (_UNITS, _KUBELET_KEYS),
        "renew-certificates": (_KUBERNETES,),
        "update-credentials": _SECRETS,
        "restart-controllers": (_KUBERNETES,),
        "repair-joins": (_KUBERNETES,),
        "leave-cluster": (*_SECRETS, _UNITS),
        "isolate-services": (_UNITS,),
        "restore-etcd": _ETCD,
        "prepare-restored": (*_KUBEADM, *_HOSTS),
        "start-restored": (_KUBERNETES, *_HOSTS),
        # Only their results: a second run would take another snapshot, or undo later writes to etcd.
        "take-snapshot": (),
        "replay-changes": (),
    }
)
