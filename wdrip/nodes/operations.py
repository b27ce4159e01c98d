"""Operations that set up and maintain a machine. `wdrip.nodes.launcher` defines how they run."""

import ipaddress
import re
from collections.abc import Iterable, Mapping
from dataclasses import replace
from types import MappingProxyType

from wdrip.names import API_PORT
from wdrip.nodes.launcher import NodeOperation, read_unit, render, render_standalone
from wdrip.nodes.reservation import render_reservation
from wdrip.nodes.secret_files import DISCOVERY_FILE

_UNITS = MappingProxyType(
    {
        "CONTAINERD_UNIT": "containerd.service",
        "CONTAINERD_LIMITS": "containerd-limits.conf",
        "CONTAINERD_TASKS": "containerd-tasks.conf",
        "KUBELET_UNIT": "kubelet.service",
        "ETCD_UNIT": "etcd.service",
        "PROTECTED_SLICE": "protected.slice",
        "PROTECTED": "protected.conf",
        "ETCD_PRIORITY": "etcd-priority.conf",
        "KUBELET_RESERVATION": "kubelet-reservation.conf",
    }
)


def parse_certificate(output: str) -> str:
    """Parse the PEM certificate from the output of `prepare_identity`. Raises ValueError if there is none."""
    match = re.search(r"-----BEGIN CERTIFICATE-----\n[A-Za-z0-9+/=\n]+-----END CERTIFICATE-----", output)
    if match is None:
        raise ValueError("the machine printed no certificate")
    return match[0] + "\n"


def prepare_identity(machine_name: str) -> NodeOperation:
    """Create the machine's RSA key and self-signed certificate once; print the certificate (PEM)."""
    return render("prepare-identity", {"MACHINE_NAME": machine_name}, parts=("requirements",))


def prepare_disks(
    disks: Iterable[tuple[str, str, bool]], serials: Mapping[str, str] = MappingProxyType({})
) -> NodeOperation:
    """Format the blank data disks, and mount all of them, now and at every boot.

    disks: the id of each, its use (a mount path, `containers` or `etcd`), and whether it is new and
    encrypted, and thus blank even if it does not read as zeros. On a new system disk, the state of
    containerd, the kubelet and etcd is deleted. Fails with DATA_IN_THE_WAY or NOT_IN_TIME.
    serials: the serial numbers that ECS reports, by disk id. The default is the id without its prefix.
    """
    lines = "\n".join(
        f"{disk_id} {use} {'yes' if encrypted else 'no'} {serials.get(disk_id) or disk_id.removeprefix('d-')}"
        for disk_id, use, encrypted in sorted(disks)
    )
    program = render("mount-disks", {"DISKS": lines}, parts=("disks",)).script
    parameters = {
        "DISKS": lines,
        "PROGRAM": program,
        "UNIT": read_unit("mount-disks.service"),
        "DROP_IN": read_unit("needs-disks.conf"),
    }
    # Not cached: after a reboot, the caller must wait until the disks are mounted again.
    return render("prepare-disks", parameters, parts=("disks",), caches_success=False)


def install_package(
    url: str,
    sha256: str,
    version: str,
    image_repository: str,
    *,
    control_plane: bool = True,
    reserve_resources: bool = False,
    own_cgroups: bool = False,
    own_resolv_conf: bool = False,
) -> NodeOperation:
    """Download, verify and install the package, start containerd, and import the container images.

    url: the package's pre-signed URL.
    sha256: the package's hash, in hex.
    version: the Kubernetes version, for the log.
    image_repository: the prefix under which kubeadm looks for images.
    control_plane: False skips the control plane's images, which are most of the package.
    reserve_resources: the value of `kubernetes.reserveResources`.
    own_cgroups: the kubelet's settings name a cgroup, so it and containerd stay out of wdrip.slice.
    own_resolv_conf: the kubelet's settings have `resolvConf`, so the machine does not choose it.
    Fails with PACKAGE_CORRUPTED or DOWNLOAD_FAILED.
    """
    return render(
        "install-package",
        {
            "SHA256": sha256,
            "VERSION": version,
            "IMAGE_REPOSITORY": image_repository,
            "CONTROL_PLANE": "yes" if control_plane else "",
            "OWN_CGROUPS": "yes" if own_cgroups else "",
            "PREPARE_HOST": render_standalone("prepare-host"),
            "RUN_IPTABLES": render_standalone("run-iptables"),
            "SET_RESOLV_CONF": "#!/bin/bash" if own_resolv_conf else render_standalone("set-resolv-conf"),
            "RESERVE_RESOURCES": render_reservation(master=control_plane) if reserve_resources else "",
            **{parameter: read_unit(file) for parameter, file in _UNITS.items()},
        },
        parts=(
            "fetch",
            "capabilities",
            "protection",
            "requirements",
            "snapshotter",
            "image-layers",
            "iptables",
        ),
        url=url,
    )


def until_binaries_installed(install: NodeOperation) -> NodeOperation:
    """Return an `install_package` whose launch does not wait for the import of the container images."""
    return replace(install, milestone="importing the container images")


def install_addon(url: str, sha256: str, image: str) -> NodeOperation:
    """Import an optional add-on's `image`. Runs after `install_package`, and fails with the same errors."""
    name = image.rpartition("/")[2].partition(":")[0]
    parameters = {"SHA256": sha256, "IMAGE": image}
    # One operation name per add-on, so that each success is cached separately.
    return render(
        f"install-{name}", parameters, script="install-addon", parts=("fetch", "snapshotter"), url=url
    )


def receive_secrets(url: str, digest: str) -> NodeOperation:
    """Download the secrets archive, decrypt it, and install its files (owned by root, mode 0600).

    url: the pre-signed URL of a CMS EnvelopedData (DER) for this machine's certificate.
    digest: sha256 (hex) of the tar archive inside, which authenticates it. Paths other than those in
        `wdrip.nodes.secret_files` are rejected. Fails with SECRETS_CORRUPTED or DOWNLOAD_FAILED.
    """
    return render("receive-secrets", {"SHA256": digest}, parts=("fetch",), url=url)


def set_endpoint_address(endpoint_name: str, address: str) -> NodeOperation:
    """Map the API server's name to `address` in /etc/hosts (a master's own IP, or the VIP on a worker)."""
    parameters = {"ENDPOINT_NAME": endpoint_name, "ADDRESS": address}
    return render("set-endpoint-address", parameters, parts=("endpoint",))


def start_first_etcd(member_name: str, ip: str, cluster_token: str) -> NodeOperation:
    """Start a one-member etcd on `ip` (ports 2379 and 2380), and wait until it is healthy.

    Needs `install_package` and `receive_secrets`. Fails with NOT_IN_TIME and etcd's log.
    """
    parameters = {"MEMBER_NAME": member_name, "IP": ip, "CLUSTER_TOKEN": cluster_token}
    return render("start-first-etcd", parameters, parts=("etcd",))


def init_control_plane(kubeadm_yaml: str, node_name: str) -> NodeOperation:
    """Run `kubeadm init`, and wait until the API server is healthy.

    kubeadm_yaml: from `init_config`. CoreDNS is skipped, with a note, if the package has no image for it.
    Prints a line `kube-proxy: asked …, actual …`.
    """
    return render(
        "init-control-plane",
        {"KUBEADM_YAML": kubeadm_yaml, "NODE_NAME": node_name},
        parts=("containers", "kubeadm", "init-config", "proxy-mode", "reasons", "snapshotter"),
    )


def until_node_registered(init: NodeOperation) -> NodeOperation:
    """Return an `init_control_plane` whose launch does not wait for kubeadm's last phases."""
    return replace(init, milestone="[bootstrap-token]")


def join_control_plane(
    kubeadm_yaml: str, node_name: str, endpoint_name: str, endpoint_address: str, ip: str
) -> NodeOperation:
    """Join as another master, and wait until this machine's API server is ready. Fails with NOT_IN_TIME.

    kubeadm_yaml: from `join_config`. Its etcd member must be a running voter, and `receive_secrets` must have
    run within BOOTSTRAP_LIFETIME. The API server's name resolves to `endpoint_address` (the load balancer or
    a serving master) during the join, and to `ip` afterwards.
    """
    return _join("join-control-plane", kubeadm_yaml, node_name, endpoint_name, endpoint_address, ip)


def join_worker(
    kubeadm_yaml: str, node_name: str, endpoint_name: str, endpoint_address: str
) -> NodeOperation:
    """Join as a worker node that reaches the API server at `endpoint_address` (the load balancer).

    kubeadm_yaml: from `join_config`. `receive_secrets` must have run within BOOTSTRAP_LIFETIME.
    """
    return _join("join-worker", kubeadm_yaml, node_name, endpoint_name, endpoint_address, "")


METADATA_ADDRESS = "100.100.100.200"
"""Where a machine reads its metadata, including the keys of its RAM role."""

POD_NETWORK_SECONDS = 300
"""How long a registered Node may wait for its pod range, which normally takes seconds."""


def configure_pod_network(
    node_name: str,
    pod_cidr: str,
    node_mask: int | None = None,
    deadline_seconds: int = POD_NETWORK_SECONDS,
    *,
    block_metadata: bool | None = None,
) -> NodeOperation:
    """Start the pod network service, and wait for its first success. Fails with NOT_IN_TIME.

    The service writes the bridge CNI configuration from the Node's podCIDR, and maintains a VXLAN route to
    every other node.
    pod_cidr: the cluster's pod range.
    node_mask: the prefix length of a node's range. Pass it for the first node, which then takes the first
        range without waiting for the controller manager.
    deadline_seconds: 0 does not wait, for a machine that has not joined yet.
    block_metadata: the value of `network.blockMetadata`.
    """
    first_range = ""
    if node_mask is not None:
        first_range = str(next(ipaddress.ip_network(pod_cidr).subnets(new_prefix=node_mask)))
    return render(
        "configure-pod-network",
        {
            "NODE_NAME": node_name,
            "POD_CIDR": pod_cidr,
            "FIRST_RANGE": first_range,
            "METADATA": METADATA_ADDRESS,
            "BLOCKS_METADATA": "yes" if block_metadata else "",
            "SECONDS": str(deadline_seconds),
            "PROGRAM": render_standalone("pod-network"),
            "UNIT": read_unit("pod-network.service"),
        },
    )


def forward_api_service(service_cidr: str, ip: str) -> NodeOperation:
    """On the only master, at `ip`: let pods reach the API server's Service before kube-proxy has started."""
    parameters = {"SERVICE_IP": str(ipaddress.ip_network(service_cidr)[1]), "SERVER": f"{ip}:{API_PORT}"}
    return render("forward-api-service", parameters)


def try_services(domain: str) -> NodeOperation:
    """On a master: resolve a Service's name in the cluster's DNS `domain`, and connect to it."""
    return render("try-services", {"DOMAIN": domain}, parts=("services",), caches_success=False)


def check_pod(domain: str, seconds: int = 180) -> NodeOperation:
    """Start a pod, and wait until it reaches a Service by name. Fails with NOT_IN_TIME."""
    parameters = {"DOMAIN": domain, "SECONDS": str(seconds)}
    return render("check-pod", parameters, parts=("services",), caches_success=False)


def parse_services_result(output: str) -> str:
    """Parse the result of `try_services`: `ok`, `none…` (no DNS), or the problem. Raises ValueError."""
    match = re.search(r"^wdrip-services (.+)$", output, re.MULTILINE)
    if match is None:
        raise ValueError("the machine did not say whether Services work")
    return match[1]


def list_nodes() -> NodeOperation:
    """On a master: print the names of all Nodes."""
    return render("list-nodes", {}, caches_success=False)


def parse_node_names(output: str) -> tuple[str, ...]:
    """Parse the output of `list_nodes`."""
    return tuple(re.findall(r"^wdrip-node (\S+)$", output, re.MULTILINE))


def collect_diagnostics() -> NodeOperation:
    """Print the state and last log lines of kubelet, containerd, etcd and the static pods."""
    return render("collect-diagnostics", {}, caches_success=False)


def restart_services() -> NodeOperation:
    """Restart containerd and kubelet, and start etcd if it has stopped. Fails with NOT_IN_TIME.

    Containers keep running, except an API server that does not respond. A certificate that `receive_secrets`
    put in KUBELET_CLIENT_FILE is activated.
    """
    parts = ("containers", "kubelet-certificate")
    return render("restart-services", {}, parts=parts, caches_success=False)


def renew_certificates() -> NodeOperation:
    """On a master: renew kubeadm's certificates, restart the components, and wait for the API server.

    Restarts nothing if the kubelet's certificate has expired. Fails with NOT_IN_TIME.
    """
    parts = ("containers", "kubelet-certificate")
    return render("renew-certificates", {}, parts=parts, caches_success=False)


def lacks_kubelet_certificate(output: str) -> bool:
    """True if `restart_services` or `renew_certificates` found the kubelet's certificate expired."""
    return "wdrip-kubelet-certificate ended" in output.splitlines()


def read_notice() -> NodeOperation:
    """On a spot instance that ECS reclaims: print how long it still runs."""
    return render("read-notice", {}, caches_success=False)


def parse_seconds_left(output: str) -> int | None:
    """Return the seconds that `read_notice` printed; None if there are none, or the time has passed."""
    found = re.search(r"(?m)^wdrip-seconds-left (\d{1,4})$", output)
    return int(found[1]) if found else None


def leave_cluster() -> NodeOperation:
    """Before a machine is deleted: disable kubelet, etcd and all containers, and delete every key.

    Its etcd member must have been removed first. Nothing starts again after a reboot.
    """
    return render("leave-cluster", {}, parts=("containers",), caches_success=False)


def _join(
    name: str, kubeadm_yaml: str, node_name: str, endpoint_name: str, endpoint_address: str, ip: str
) -> NodeOperation:
    """Render `kubeadm join`. `ip` is a joining master's own address, and empty for a worker node."""
    return render(
        name,
        {
            "KUBEADM_YAML": kubeadm_yaml,
            "NODE_NAME": node_name,
            "ENDPOINT_NAME": endpoint_name,
            "ENDPOINT_ADDRESS": endpoint_address,
            "IP": ip,
            "DISCOVERY_FILE": DISCOVERY_FILE,
        },
        script="join-cluster",
        parts=("containers", "endpoint", "kubeadm", "proxy-mode", "reasons"),
    )
