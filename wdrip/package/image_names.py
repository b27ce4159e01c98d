"""The names under which kubeadm expects a package's images. kubeadm is not run, so any host can build."""

import re
from pathlib import Path

from wdrip.errors import PermanentError
from wdrip.models.base.version import minor
from wdrip.models.config.optional_addon import NETWORK_POLICY
from wdrip.models.package import POLICY_IMAGE
from wdrip.names import NEUTRAL_REPOSITORY
from wdrip.package.components import CONTROL_PLANE
from wdrip.package.versions import companions


def image_names(kubeadm: Path, version: str) -> dict[str, str]:
    """Return the full image names by short name. Raises PermanentError.

    CoreDNS has its own version as its tag. If kubeadm prefers another, the cluster sets `dns.imageTag`.
    """
    table = companions(version)
    tags = dict.fromkeys((*CONTROL_PLANE, "kube-proxy"), f"v{version}")
    tags["coredns"] = table.coredns if minor(table.coredns) < (1, 8) else f"v{table.coredns}"
    tags["pause"] = find_pause_tag(kubeadm, table.pause)
    names = {short: f"{NEUTRAL_REPOSITORY}/{short}:{tag}" for short, tag in tags.items()}
    return names | {NETWORK_POLICY.name: POLICY_IMAGE}


def find_pause_tag(kubeadm: Path, usual: str) -> str:
    """Return the tag of pause among kubeadm's strings: that of its minor version, unless a patch changed it.

    kubeadm has no setting for it, and would try to pull the image. Raises PermanentError if it is unclear.
    """
    content = kubeadm.read_bytes()
    if usual.encode() in content:
        return usual
    # Go does not delimit its strings, and kubeadm has other versions too. So look only for 3.10.x, say.
    found: set[bytes] = set(re.findall(rb"%d\.%d\.\d" % minor(usual), content))
    if len(found) != 1:
        raise PermanentError(
            f"this kubeadm does not use pause {usual}, and wdrip cannot tell which version it uses",
            remedy="choose another patch release of Kubernetes, or update wdrip",
        )
    return found.pop().decode()
