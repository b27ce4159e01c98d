"""Alibaba Cloud's public images, and what their kernels can run. Other images are checked on the machine."""

import re
from dataclasses import dataclass

from wdrip.errors import InvalidInput
from wdrip.models.base.version import minor
from wdrip.models.change_state.findings import Finding
from wdrip.models.config.cluster import ClusterConfig
from wdrip.planning.create.proxy_modes import NFTABLES_KERNEL, NFTABLES_KUBERNETES

RECOMMENDED = "acs:alibaba_cloud_linux_3_2104_x64_container_optimized"

_MODERN_KUBERNETES, _MODERN_KERNEL = (1, 32), (4, 19)
"""From this version on, kubeadm's SystemVerification demands this kernel."""


@dataclass(frozen=True)
class KnownImage:
    name: str
    prefix: str
    """A regular expression for the start of its ids, and of its families after `acs:`."""
    kernel: tuple[int, int]

    def describe(self) -> str:
        return f"{self.name} has kernel {_dotted(self.kernel)}"


KNOWN_IMAGES = (
    KnownImage("Alibaba Cloud Linux 2", "aliyun_2_|alibaba_cloud_linux_2_", (4, 19)),
    KnownImage("Alibaba Cloud Linux 3", "aliyun_3_|alibaba_cloud_linux_3_", (5, 10)),
    KnownImage("Alibaba Cloud Linux 4", "aliyun_4_|alibaba_cloud_linux_4_", (6, 6)),
    KnownImage("CentOS 7", "centos_7_", (3, 10)),
    KnownImage("Debian 11", "debian_11_", (5, 10)),
    KnownImage("Debian 12", "debian_12_", (6, 1)),
    KnownImage("Ubuntu 18.04", "ubuntu_18_04_", (4, 15)),
    KnownImage("Ubuntu 20.04", "ubuntu_20_04_", (5, 4)),
    KnownImage("Ubuntu 22.04", "ubuntu_22_04_", (5, 15)),
    KnownImage("Ubuntu 24.04", "ubuntu_24_04_", (6, 8)),
)


def find_known(image: str) -> KnownImage | None:
    """Look up an image id or a family."""
    return next((known for known in KNOWN_IMAGES if re.match(known.prefix, image.removeprefix("acs:"))), None)


def require_image_runs(config: ClusterConfig) -> str:
    """Raise InvalidInput if the image's kernel is too old for Kubernetes; else return its description."""
    known = find_known(config.iaas.image)
    _require_kernel("iaas.image", known, config.kubernetes.version)
    return known.describe() if known else "wdrip does not know this image; it will check the first machine"


def why_pool_image_fails(config: ClusterConfig, image: str) -> Finding | None:
    """Return why a machine with a pool's own image could not join; None if no reason is known."""
    known, field = find_known(image), "spec.infra.imageId"
    if known is None or image == config.iaas.image:
        return None
    try:
        _require_kernel(field, known, config.kubernetes.version)
    except InvalidInput as error:
        return Finding.of_error(error)
    if _uses_nftables(config) and known.kernel < NFTABLES_KERNEL:
        problem = f"{known.describe()}, and kube-proxy's mode nftables needs {_dotted(NFTABLES_KERNEL)}"
        return Finding(problem, "use the default mode, or choose a newer image", field=field)
    return None


def _require_kernel(field: str, known: KnownImage | None, version: str) -> None:
    if known is not None and known.kernel < _MODERN_KERNEL and minor(version) >= _MODERN_KUBERNETES:
        problem = (
            f"{known.describe()}, and Kubernetes {_dotted(minor(version))} needs {_dotted(_MODERN_KERNEL)}"
        )
        raise InvalidInput(field, problem, f"choose a newer image, e.g. {RECOMMENDED}")


def _uses_nftables(config: ClusterConfig) -> bool:
    """True if nftables was requested, and the Kubernetes version and the masters' kernel support it."""
    master_image = find_known(config.iaas.image)
    has_kernel_support = master_image is not None and master_image.kernel >= NFTABLES_KERNEL
    return (
        config.network.mode == "nftables"
        and has_kernel_support
        and minor(config.kubernetes.version) >= NFTABLES_KUBERNETES
    )


def _dotted(version: tuple[int, ...]) -> str:
    return ".".join(map(str, version))
