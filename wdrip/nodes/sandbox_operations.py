"""Operations on a sandbox's machine. Every process that uses a backup's data runs in an isolated network."""

import re
from collections.abc import Sequence
from dataclasses import replace

from wdrip.models.backup.index import BackupEntry
from wdrip.models.base.version import minor
from wdrip.models.change_state.template import Transition
from wdrip.models.config.cluster import ClusterConfig
from wdrip.nodes.api_server import api_server_arguments, default_issuer
from wdrip.nodes.backup_operations import backup_parameters, part_url_files, upload_parameters
from wdrip.nodes.launcher import NodeOperation, read_unit, render, render_standalone
from wdrip.nodes.replay import NO_CHANGES, ReplayFile

MAX_DUMP_BYTES = 5 * 10**9
"""A dump is uploaded as one part, whose size OSS limits. It is compressed, and etcd holds at most 8 GiB."""

SERVICES = {
    "containerd.service": "containerd.service",
    "kubelet.service": "kubelet.service",
    "etcd.service": "etcd.service",
    "wdrip-pod-network.service": "pod-network.service",
}
"""The services of a master, each with its file in `units`."""

_SANDBOX_KUBECONFIG = "/var/lib/wdrip/sandbox/open/kubeconfig"
_MASTER_KUBECONFIG = "/etc/kubernetes/admin.conf"

_NOT_FOR_READING = re.compile(
    r"(oidc|audit|authentication|authorization|etcd)-.*|.*(admission|watch-cache).*"
)
"""API server arguments that a sandbox omits, because it has neither the cluster's clients nor its etcd."""

_OWN_ARGUMENTS = {
    "etcd-servers": "http://127.0.0.1:2379",
    "bind-address": "127.0.0.1",
    "secure-port": "6443",
    "endpoint-reconciler-type": "none",
    "anonymous-auth": "false",
    "authorization-mode": "AlwaysAllow",
    "admission-control": "AlwaysAdmit",
    # The cache would hold every object in memory, and one that it cannot decode would delay the start.
    "watch-cache": "false",
    # A compaction would expire the token of a long list.
    "etcd-compaction-interval": "0",
}


def install_sandbox(
    url: str, sha256: str, version: str, etcd_version: str = "3.5.0", *, rehearsal: bool = False
) -> NodeOperation:
    """Install the binaries that `open_backup` needs from a package. Several versions can be installed.

    rehearsal: also install the binaries that `rehearse_version` needs.
    Fails with PACKAGE_CORRUPTED or DOWNLOAD_FAILED.
    """
    binaries = ["etcd", "etcdctl", "kubectl", *(["etcdutl"] if minor(etcd_version) >= (3, 5) else [])]
    images = ["kube-apiserver"]
    if rehearsal:
        binaries += ["kubeadm", "kubelet"]
        images += ["kube-controller-manager", "kube-scheduler", "coredns"]
    parameters = {
        "SHA256": sha256,
        "VERSION": version,
        "BINARIES": " ".join(f"bin/{name}" for name in binaries),
        "IMAGES": " ".join(images),
    }
    return render("install-sandbox", parameters, parts=("isolation", "fetch", "image-layers"), url=url)


def sandbox_arguments(config: ClusterConfig, ip: str, transition: Transition | None = None) -> list[str]:
    """Return the sandbox API server's flags. It inherits those cluster flags that affect reading objects."""
    configured = api_server_arguments(config.kubernetes, transition)
    arguments = {
        "service-account-issuer": default_issuer(config.network.domain),
        **{name: value for name, value in configured.items() if not _NOT_FOR_READING.fullmatch(name)},
        "service-cluster-ip-range": str(config.network.svccidr),
        # Without this address, the API server would look for a default route.
        "advertise-address": ip,
        **_OWN_ARGUMENTS,
    }
    # The script reads one flag per line.
    return [" ".join(f"--{name}={value}".splitlines()) for name, value in arguments.items()]


def open_backup(
    entry: BackupEntry,
    url: str,
    package: str,
    arguments: Sequence[str] = (),
    changes: ReplayFile = NO_CHANGES,
) -> NodeOperation:
    """Restore a backup in place of any previous one, replay `changes`, and run only etcd and an API server.

    package: the sha256 of an installed package. Needs the backup's keys from `receive_secrets`. Fails with
    DOWNLOAD_FAILED, NO_SPACE, WRONG_KEY, SNAPSHOT_CORRUPTED or NOT_IN_TIME; also see `find_rejection`.
    """
    parameters = {**backup_parameters(entry), "PACKAGE": package, "ARGUMENTS": "\n".join(arguments)}
    parts = ("isolation", "fetch", "snapshot", "replay", "reasons", "listing")
    return render(
        "open-backup", parameters | changes.parameters, parts=parts, url=url, private=changes.private
    )


def find_rejection(output: str) -> str:
    """Return why `open_backup` rejected the backup; empty if the backup was opened."""
    match = re.search(r"^wdrip-rejected (.+)$", output, re.MULTILINE)
    return match[1] if match else ""


def dump_objects(
    upload_id: str,
    url: str,
    package: str = "",
    namespace: str = "",
    cluster_resources: Sequence[str] = (),
    exclude: Sequence[str] = (),
) -> NodeOperation:
    """List objects, encrypt them with the backup's key, and upload them to `url` as the only part.

    package: as for `open_backup`; empty for the control plane of a full drill. For the other parameters, see
    `DumpRequest`. Prints what `parse_ciphertext_facts` and `parse_uploaded_parts` read. Fails with
    UPLOAD_FAILED, NOT_IN_TIME, or MACHINE_FAILED if the API server stops.
    """
    urls = {1: url}
    return render(
        "dump-objects",
        {
            "DATE": "dump",  # The upload scripts name their folder after it.
            "PACKAGE": package,
            "KUBECONFIG": _SANDBOX_KUBECONFIG if package else _MASTER_KUBECONFIG,
            "NAMESPACE": namespace,
            "CLUSTER_RESOURCES": " ".join(cluster_resources),
            "EXCLUDE": " ".join(exclude),
            **upload_parameters(upload_id, urls, MAX_DUMP_BYTES),
        },
        parts=("isolation", "snapshot", "upload", "send", "listing"),
        private=part_url_files(urls),
    )


def isolate_services(ip: str) -> NodeOperation:
    """Before `install_package`: make a master's services and pods run in the sandbox's network."""
    commands = (
        f"{unit} {command}"
        for unit, file in SERVICES.items()
        for command in re.findall(r"^ExecStart=(.+)$", read_unit(file), re.MULTILINE)
    )
    parameters = {"IP": ip, "COMMANDS": "\n".join(commands), "DROP_IN": read_unit("sandbox.conf")}
    return render("isolate-services", parameters, parts=("isolation",))


def isolated(operation: NodeOperation) -> NodeOperation:
    """Return the same operation, run in the network of `isolate_services`. It cannot download anything."""
    prelude = render_standalone("isolation") + render_standalone("enter-sandbox")
    return replace(operation, script=prelude + operation.script)
