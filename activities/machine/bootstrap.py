"""What every machine gets before it joins: the software, an identity, and the keys of its role.

Each function is idempotent on the machine. On failure it raises PermanentError with the end of the log.
"""

import hashlib
import re
from collections.abc import Sequence
from contextlib import suppress

from activities.machine.run_command import log_tail, run_operation, with_package_remedy
from activities.store.packages import (
    choose_images_archive,
    choose_worker_archive,
    find_package,
    has_package,
    read_package_index,
    read_pinned_hashes,
)
from activities.store.secrets import read_bundle
from activities.store.transit import new_archive_key
from activities.support.clients import Clients
from activities.support.waiting import pause
from activities.tasks import HandoverTask, NodeTask
from wdrip import names
from wdrip.clients.ecs import EcsClient, MachineDisk
from wdrip.errors import PermanentError
from wdrip.models.base import patterns
from wdrip.models.change_state.template import Transition
from wdrip.models.cluster.record import ClusterRecord, MachineRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.optional_addon import needs_policy_image
from wdrip.models.package import POLICY_IMAGE, AddonEntry, PackageEntry
from wdrip.nodes import change_operations, operations
from wdrip.nodes.api_server import api_server_files
from wdrip.nodes.launcher import NodeOperation
from wdrip.nodes.registries import configure_registries
from wdrip.planning.change.addons import list_other_image_sources
from wdrip.planning.create.optional_addons import NO_POLICY_IMAGE, choose_policy_package, suggest_upload
from wdrip.security.machine_files import encrypt_for_machine, kubelet_archive, master_archive, worker_archive
from wdrip.store.keys.package_hashes import require_trusted

URL_SECONDS = 600
"""How long a machine may use a pre-signed URL; a later attempt gets a new one."""

DISK_PAUSES = (0, 1, 2, 4, 8, 15)
"""Seconds before each read of a machine's disks. ECS may list them later than the machine."""


def run(clients: Clients, task: NodeTask, operation: NodeOperation) -> str:
    return run_operation(clients.ecs(task.record.provider), task.machine.instance_id, operation)


def prepare_identity(clients: Clients, task: NodeTask) -> str:
    """Return the machine's certificate (PEM), whose private key never leaves the machine."""
    output = run(clients, task, operations.prepare_identity(task.machine.node_name))
    try:
        return operations.parse_certificate(output)
    except ValueError as error:
        raise PermanentError(
            f"{task.machine.instance_id} printed no certificate: {log_tail(output)}"
        ) from error


def prepare_disks(
    clients: Clients, task: NodeTask, *, were_used: bool = False, expected: bool = False
) -> None:
    """Format and mount the data disks with which the machine was launched, whatever its spec says now.

    `machine.data_disks` is their number according to an instance tag. That tag can be lost, so with either
    of these options ECS is asked for the disks even if the number is 0.

    were_used: the machine has run pods before, so its disks may hold users' data.
    expected: the machine's pool specifies data disks.
    """
    machine = task.machine
    has_etcd_disk = machine.role == names.ROLE_MASTER and task.record.config.iaas.etcd_disk is not None
    if not (machine.data_disks or were_used or expected or has_etcd_disk):
        return
    ecs = clients.ecs(task.record.provider)
    disks = _await_data_disks(ecs, machine)
    if not disks:
        return
    if were_used and not machine.data_disks:
        # Restore the tag that counts the disks. Mount them even if the instance has too many tags for that.
        with suppress(PermanentError):
            ecs.tag_instances([machine.instance_id], {names.TAG_DATA_DISKS: str(len(disks))})
    listed = []
    for disk in disks:
        # The script cannot see that a new encrypted disk is blank, because it does not read as zeros.
        assume_blank = disk.encrypted and not were_used
        listed.append((disk.disk_id, disk.use, assume_blank))
    run(clients, task, operations.prepare_disks(listed, {disk.disk_id: disk.serial_number for disk in disks}))


def _await_data_disks(ecs: EcsClient, machine: MachineRecord) -> list[MachineDisk]:
    """Return the machine's data disks once ECS lists all of them. Raises PermanentError if it does not."""
    known_uses = f"etcd|containers|{patterns.MOUNT_PATH}"
    for seconds in DISK_PAUSES:
        pause(seconds)
        all_disks = ecs.own_disks(machine.instance_id)
        disks = [disk for disk in all_disks if re.fullmatch(known_uses, disk.use)]
        # `data_disks` is read from an instance tag. It is also 0 if the tag was lost, so 0 accepts any count.
        if all_disks and machine.data_disks in (0, len(disks)):
            return disks
    if not all_disks:
        raise PermanentError(f"ECS lists no disk of {machine.instance_id}")
    raise PermanentError(
        f"{machine.instance_id} was launched with {machine.data_disks} data disks, but has {len(disks)}",
        remedy="restore its disks and their descriptions in the ECS console, or replace the machine",
    )


def install_package(clients: Clients, task: NodeTask, *, wait_for_images: bool = True) -> None:
    """Fetch, verify and install the cluster's software package, and the images of its add-ons.

    wait_for_images: False returns once the binaries are installed. The caller must then call this again
        before the machine becomes a Node.
    """
    record = task.record
    is_worker = task.machine.role == names.ROLE_WORKER
    if registries := record.config.runtime.registries:
        run(clients, task, configure_registries(registries))
    bucket = clients.bucket(record.provider)
    # During an upgrade, worker nodes may still get the previous version.
    older_package = record.worker_software if is_worker else None
    package = find_trusted_package(clients, record, older_package)
    archive = choose_worker_archive(clients, record, package) if is_worker else package
    addons = find_trusted_addons(clients, record)
    operation = operations.install_package(
        bucket.presigned_get(archive.key, URL_SECONDS),
        archive.sha256,
        f"v{package.versions.kubernetes}",
        image_repository(record.config),
        control_plane=not is_worker,
        reserve_resources=bool(record.config.kubernetes.reserve_resources),
        own_cgroups=any(map(record.config.kubernetes.kubelet.get, ("kubeReservedCgroup", "kubeletCgroups"))),
        own_resolv_conf=record.config.kubernetes.kubelet.get("resolvConf") is not None,
    )
    operation = with_package_remedy(operation, bucket.name, archive)
    if not wait_for_images:
        run(clients, task, operations.until_binaries_installed(operation))
        return
    run(clients, task, operation)
    if older_package is not None:
        # kubeadm must have the version that kubeadm-config names; the kubelet may be older.
        load_images(clients, task, find_trusted_package(clients, record), with_kubeadm=True)
    _load_other_images(clients, task)
    install_addons(clients, task, addons)
    if not package.has_policy_image and (source := find_policy_package(clients, record)):
        load_policy_image(clients, task, source)


def _load_other_images(clients: Clients, task: NodeTask) -> None:
    """During an upgrade, load the add-on images of the Kubernetes version that the machine does not run."""
    record = task.record
    installed = record.worker_software if task.machine.role == names.ROLE_WORKER else None
    for package in list_other_image_sources(record):
        # Skip a package that a user has deleted from the bucket, so that machines can still be healed.
        if package != installed and has_package(clients.bucket(record.provider), package):
            load_images(clients, task, find_trusted_package(clients, record, package))


def load_images(
    clients: Clients, task: NodeTask, package: PackageEntry, *, with_kubeadm: bool = False, only: str = ""
) -> None:
    """Give the machine images of a package other than the installed one; see `change_operations`."""
    choose = choose_worker_archive if with_kubeadm else choose_images_archive
    archive = choose(clients, task.record, package)
    bucket = clients.bucket(task.record.provider)
    url = bucket.presigned_get(archive.key, URL_SECONDS)
    repository = image_repository(task.record.config)
    operation = change_operations.load_images(url, archive, repository, with_kubeadm=with_kubeadm, only=only)
    run(clients, task, with_package_remedy(operation, bucket.name, archive))


def find_policy_package(clients: Clients, record: ClusterRecord) -> PackageEntry | None:
    """Find a trusted package with the image that enforces NetworkPolicies; None if the cluster needs none.

    It is the cluster's own package, unless an earlier wdrip has built that one.
    """
    if not needs_policy_image(record.config.addons, record.addon_packages):
        return None
    uploads = read_package_index(clients.bucket(record.provider)).packages
    package = choose_policy_package([record.software, *uploads])
    if package is None:
        raise PermanentError(
            f"addons.networkPolicy: {NO_POLICY_IMAGE}", remedy=suggest_upload(record.kubernetes_version)
        )
    if package != record.software:
        _require_trusted(clients, record, [package])
    return find_trusted_package(clients, record, package)


def load_policy_image(clients: Clients, task: NodeTask, package: PackageEntry) -> None:
    """Give the machine this package's image that enforces NetworkPolicies, unless it has one."""
    load_images(clients, task, package, only=POLICY_IMAGE)


def install_addons(clients: Clients, task: NodeTask, addons: Sequence[AddonEntry]) -> None:
    """Give the machine the images of optional add-ons."""
    bucket = clients.bucket(task.record.provider)
    for addon in addons:
        url = bucket.presigned_get(addon.key, URL_SECONDS)
        operation = operations.install_addon(url, addon.sha256, addon.image)
        run(clients, task, with_package_remedy(operation, bucket.name, addon))


def find_trusted_package(
    clients: Clients, record: ClusterRecord, package: PackageEntry | None = None
) -> PackageEntry:
    """Find the package (by default the masters') in the bucket, and verify it with `require_trusted`.

    package: one that the record names, or that has been verified. It vouches for itself.
    """
    if package is not None:
        record = record.model_copy(update={"software": package, "package": package.name})
    entry = find_package(record, clients.bucket(record.provider))
    _require_trusted(clients, record, [entry])
    return entry


def find_trusted_addons(clients: Clients, record: ClusterRecord) -> list[AddonEntry]:
    """Find the packages of the cluster's optional add-ons, and verify them with `require_trusted`."""
    bucket = clients.bucket(record.provider)
    addons = [read_package_index(bucket).addon(name) for name in record.addon_packages]
    if addons:
        _require_trusted(clients, record, addons)
    return addons


def _require_trusted(
    clients: Clients, record: ClusterRecord, entries: Sequence[PackageEntry | AddonEntry]
) -> None:
    provider, bucket = clients.provider(record.provider), clients.bucket(record.provider)
    require_trusted(provider, bucket, entries, read_pinned_hashes(clients, record) or (), record.software)


def hand_over_secrets(clients: Clients, task: HandoverTask) -> None:
    """Send the cluster's keys to the machine, encrypted to the machine's certificate.

    The encrypted archive is in the bucket only while the machine fetches it.
    """
    bundle = read_bundle(clients, task.record, task.secrets_key)
    name, ip = task.machine.node_name, task.machine.private_ip
    if task.machine.role == names.ROLE_WORKER:
        archive = worker_archive(bundle, name, ip)
    else:
        kubernetes = task.record.config.kubernetes
        transition = task.record.transition or Transition()
        only_decrypts = transition.reads_encrypted and not kubernetes.encrypt_secrets
        archive = master_archive(bundle, name, ip, api_server_files(kubernetes), only_decrypts=only_decrypts)
    send_secrets(clients, task, archive, task.certificate)


def replace_kubelet_certificate(clients: Clients, task: NodeTask) -> None:
    """Replace the kubelet's expired certificate, e.g. on a machine that was off for months."""
    archive = kubelet_archive(read_bundle(clients, task.record), task.machine.node_name)
    send_secrets(clients, task, archive, prepare_identity(clients, task))
    run(clients, task, operations.restart_services())


def send_secrets(
    clients: Clients, task: NodeTask, archive: bytes, certificate: str, *, owner_uid: str = ""
) -> None:
    """Deliver an archive of `wdrip.security.machine_files`, encrypted to the machine's certificate.

    owner_uid: the cluster that runs the machine, if the task's record comes from a backup.
    """
    bucket, key = clients.bucket(task.record.provider), new_archive_key(owner_uid or task.record.uid)
    bucket.put(key, encrypt_for_machine(archive, certificate))
    try:
        url = bucket.presigned_get(key, URL_SECONDS)
        run(clients, task, operations.receive_secrets(url, hashlib.sha256(archive).hexdigest()))
    finally:
        bucket.delete(key)


def image_repository(config: ClusterConfig) -> str:
    """Return where kubeadm pulls images: the registry's public namespace `acs`, like Alibaba's components."""
    return f"{config.registry}/acs"
