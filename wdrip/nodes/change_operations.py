"""The operations on machines that a change and its rehearsal need."""

import re
from collections.abc import Mapping
from typing import Any, Literal

from wdrip.models.config.kubelet_arguments import POOL_ARGUMENTS
from wdrip.models.package import PackageEntry
from wdrip.nodes.kubeadm import dump_yaml
from wdrip.nodes.launcher import NodeOperation, render
from wdrip.planning.change.addons import addon_tags

Side = Literal["old", "new"]

INVENTORY_PAGE = 15_000
"""Characters in one page of the API inventory. The launcher prints at most 16,000 bytes."""

_SETTINGS = "etc/wdrip/rehearsal"
_MAX_NAME_LENGTH = 100
"""The longest file name in an archive for a machine."""


def load_images(
    url: str, package: PackageEntry, image_repository: str, *, with_kubeadm: bool = False, only: str = ""
) -> NodeOperation:
    """Import the package's add-on images, unless the machine has them. Fails as `install_package` does.

    only: the full name of one image to import in place of those of kube-proxy and CoreDNS.
    """
    images = " ".join(f"{name}:{tag}" for name, tag in addon_tags(package).items())
    parameters = {
        "SHA256": package.sha256,
        "IMAGE_REPOSITORY": image_repository,
        "IMAGES": only.rpartition("/")[2] or images,
        "KUBEADM": f"v{package.versions.kubernetes}" if with_kubeadm else "",
    }
    return render("load-images", parameters, parts=("fetch", "snapshotter"), url=url, caches_success=False)


def lift_network_policies(*images: str) -> NodeOperation:
    """Remove the firewall rules that the NetworkPolicy add-on left behind. Its pod must be gone.

    images: the names that the add-on's image can have.
    """
    parameters = {"IMAGES": "\n".join(images)}
    return render("lift-network-policies", parameters, parts=("snapshotter",), caches_success=False)


def check_master() -> NodeOperation:
    """Check that a master's API server can read Secrets and logs, and that its other components run."""
    return render("check-master", {}, parts=("containers",), caches_success=False)


def parse_master_problems(output: str) -> dict[str, str]:
    """Parse the output of `check_master` into a problem for each failed check."""
    return dict(re.findall(r"^wdrip-problem (\S+) (.+)$", output, re.MULTILINE))


def stop_api_server() -> NodeOperation:
    """Stop the kubelet, and let the API server shut down gracefully. `restart_services` starts them again."""
    return render("stop-api-server", {}, parts=("containers", "control-plane"), caches_success=False)


def version_files(side: Side, cluster: dict[str, Any], kubelet: dict[str, Any], ip: str) -> dict[str, str]:
    """Return one version's kubeadm and kubelet configuration for a rehearsal, by path relative to `/`."""
    init = {
        "apiVersion": cluster["apiVersion"],
        "kind": "InitConfiguration",
        "localAPIEndpoint": {"advertiseAddress": ip},
        "nodeRegistration": {"name": "sandbox", "criSocket": "unix:///run/containerd/containerd.sock"},
    }
    return {
        f"{_SETTINGS}/{side}/kubeadm.yaml": dump_yaml(init, cluster),
        f"{_SETTINGS}/{side}/kubelet.yaml": dump_yaml(kubelet),
    }


def shared_files(pools: Mapping[str, Mapping[str, str]], coredns: Mapping[str, str]) -> dict[str, str]:
    """Return the rehearsal files that both versions use: each pool's kubelet flags, and CoreDNS's ConfigMap.

    Flags that no pool may set are left out: no machine joins with them, and a kubelet runs as root.
    """
    files = {f"coredns/{name}": text for name, text in coredns.items() if len(name) <= _MAX_NAME_LENGTH}
    for pool, arguments in pools.items():
        # The script reads one flag per line.
        lines = [
            " ".join(f"--{name}={value}".splitlines())
            for name, value in arguments.items()
            if name in POOL_ARGUMENTS
        ]
        if lines:
            files[f"pools/{pool[:_MAX_NAME_LENGTH]}"] = "\n".join(lines)
    return {f"{_SETTINGS}/{name}": text for name, text in files.items()}


def rehearse_version(side: Side, package: str, ip: str, size: int) -> NodeOperation:
    """Start one version's components on the restored backup, and list the objects. Run `old` first.

    package: an installed package's sha256.
    size: the backup's size in bytes.
    Needs `version_files` and `shared_files` from `receive_secrets`. Fails with NOT_IN_TIME or MACHINE_FAILED
    if the API server stops answering.
    """
    parameters = {"SIDE": side, "PACKAGE": package, "IP": ip, "SIZE": str(size)}
    parts = ("isolation", "snapshot", "reasons", "listing")
    return render(f"rehearse-{side}", parameters, script="rehearse-version", parts=parts)


def read_inventory(side: Side, page: int) -> NodeOperation:
    """Print one page of the API inventory, counted from 0. The last page is shorter than INVENTORY_PAGE."""
    columns = f"{page * INVENTORY_PAGE + 1}-{(page + 1) * INVENTORY_PAGE}"
    return render("read-inventory", {"SIDE": side, "COLUMNS": columns}, parts=("isolation",))


def parse_inventory_page(output: str) -> str:
    """Return the page that `read_inventory` printed. Raises ValueError if there is none."""
    match = re.search(r"(?m)^wdrip-inventory (\S*)\.$", output)
    if match is None:
        raise ValueError("no inventory")
    return match[1]
