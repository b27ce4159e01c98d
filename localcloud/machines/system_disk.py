"""A machine's system disk: an overlay over the image, and plain directories where overlays do not work."""

import asyncio
import shutil
import uuid
from pathlib import Path

from localcloud.machines.runtime import Machine
from localcloud.network import netns
from localcloud.network.name_servers import RESOLV_CONF

# A container runtime makes overlays in its own directory, and an overlay cannot contain another one's upper
# layer; etcd's memory-mapped files also belong on a plain file system.
_PLAIN = ("var/lib/containerd", "var/lib/kubelet", "var/lib/etcd")


class SystemDisk:
    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.root = directory / "root"

    @property
    def binds(self) -> dict[Path, str]:
        """Plain directories by their path in the machine."""
        return {self._plain_directory(plain): f"/{plain}" for plain in _PLAIN}

    async def mount(self, machine: Machine) -> None:
        """Mount the root for the machine; the disk is created at its first boot."""
        upper, work = self._directory / "upper", self._directory / "work"
        if not upper.exists():
            await asyncio.to_thread(self._make, upper, machine)
        for directory in (work, self.root):
            directory.mkdir(parents=True, exist_ok=True)
        if not self.root.is_mount():
            options = f"lowerdir={machine.image},upperdir={upper},workdir={work}"
            await netns.run(("mount", "-t", "overlay", "-o", options, "overlay", str(self.root)))

    async def unmount(self) -> None:
        while self.root.is_mount():
            await netns.run(("umount", str(self.root)))

    async def erase(self) -> None:
        await self.unmount()
        if self._directory.exists():
            await asyncio.to_thread(shutil.rmtree, self._directory)

    def _make(self, upper: Path, machine: Machine) -> None:
        for plain in _PLAIN:
            self._plain_directory(plain).mkdir(parents=True, exist_ok=True)
        # Completed under another name first: a kill must not leave a disk without its identity.
        fresh = upper.with_name("upper.new")
        shutil.rmtree(fresh, ignore_errors=True)
        (fresh / "etc").mkdir(parents=True)
        (fresh / "etc/machine-id").write_text(uuid.uuid4().hex + "\n")
        (fresh / "etc/hostname").write_text(machine.hostname + "\n")
        hosts = (
            f"127.0.0.1 localhost\n::1 localhost\n{machine.address} {machine.hostname} {machine.hostname}\n"
        )
        (fresh / "etc/hosts").write_text(hosts)
        (fresh / "etc/resolv.conf").write_text(RESOLV_CONF)
        for directory in (fresh, fresh / "etc"):
            directory.chmod(0o755)
        fresh.rename(upper)

    def _plain_directory(self, mount_point: str) -> Path:
        return self._directory / mount_point.replace("/", "-")
