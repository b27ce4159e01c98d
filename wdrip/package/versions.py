"""Which etcd, container runtime and add-ons go with a minor version of Kubernetes.

Sources, row by row:

* etcd: the minor that kubeadm of that version would start itself (`DefaultEtcdVersion` in
  cmd/kubeadm/app/constants), in its newest patch; for 1.20 what Debian 12 has (kubeadm: 3.4.13).
* pause: `PauseVersion` in the same file.
* CoreDNS: 1.20's own (`CoreDNSVersion` there). From 1.34 on 1.14.6, kubeadm's own choice for 1.37,
  for all: the older ones that kubeadm names (1.12.1, 1.13.1, 1.14.2) get no fixes any more, and each reads
  the Corefile that these kubeadms write. The cluster's configuration names the tag (`dns.imageTag`).
* containerd: 2.x serves CRI v1, which is all that a kubelet since 1.26 speaks; the kubelet of 1.20 speaks
  v1alpha2, which containerd has up to 1.7.
* runc, CNI plugins: any that the runtime accepts; the newest there is.
* crictl: 1.37 speaks CRI v1 with each of these. None for 1.20: its kubeadm would pull with it the images that
  are imported instead.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from types import MappingProxyType

from wdrip.errors import InvalidInput


@dataclass(frozen=True)
class Companions:
    """Versions, without a leading `v`, of the components that go with a Kubernetes minor version."""

    etcd: str
    coredns: str
    pause: str
    containerd: str
    runc: str
    cni: str
    crictl: str | None


def _current_companions(etcd: str, pause: str) -> Companions:
    return Companions(
        etcd=etcd,
        coredns="1.14.6",
        pause=pause,
        containerd="2.4.3",
        runc="1.5.3",
        cni="1.10.0",
        crictl="1.37.0",
    )


COMPANIONS: Mapping[str, Companions] = MappingProxyType(
    {
        "1.20": Companions(
            etcd="3.4.23",
            coredns="1.7.0",
            pause="3.2",
            containerd="1.7.36",
            runc="1.5.3",
            cni="1.10.0",
            crictl=None,
        ),
        "1.34": _current_companions(etcd="3.6.17", pause="3.10.1"),
        "1.35": _current_companions(etcd="3.6.17", pause="3.10.1"),
        "1.36": _current_companions(etcd="3.6.17", pause="3.10.2"),
        "1.37": _current_companions(etcd="3.7.4", pause="3.10.2"),
    }
)
"""By minor version, e.g. `1.37`. These are all versions that can be packaged."""


def minor_of(version: str) -> str:
    """Return `1.37` for `1.37.3`."""
    return version.rpartition(".")[0]


def companions(version: str) -> Companions:
    """Return the component versions for a Kubernetes version. Raises InvalidInput if it is not supported."""
    found = COMPANIONS.get(minor_of(version))
    if found is None:
        raise InvalidInput(
            "--kubernetes",
            f"Kubernetes {version} is not supported",
            f"choose one of {', '.join(COMPANIONS)}",
        )
    return found
