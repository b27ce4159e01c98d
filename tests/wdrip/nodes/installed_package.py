"""Installs sample packages."""

import hashlib
import io
import json
import tarfile
from pathlib import Path

from tests.wdrip.nodes.sandbox import Sandbox
from wdrip.nodes.operations import install_package

OLD, TODAY = ("1.6.20~ds1", ""), ("v2.4.3", "--config-dir string   Path to a directory")
"""What containerd says its version is, and what the kubelet's help says beside other things."""
DNS = "wdrip.local/coredns:v1.14.6"
CTR = f"""#!/bin/bash
echo "$*" >>/run/calls
[[ $* != *"images import"* ]] || echo "$(basename "${{!#}}") $(wc -c <"${{!#}}")" >>/run/imported
[[ $* != *"images list"* ]] || echo {DNS}
"""


def _package(folder: Path, mode: str, proxy_image: bytes) -> Path:
    """A package with the pause image, one before it and one after it."""
    image = io.BytesIO()
    with tarfile.open(fileobj=image, mode="w") as archive:
        _add(archive, "manifest.json", json.dumps([{"RepoTags": ["wdrip.local/pause:3.10.2"]}]).encode())
    path = folder / "package.tar.gz"
    with tarfile.open(path, mode) as archive:
        _add(archive, "images/before.tar", b"image")
        if proxy_image:
            _add(archive, "images/kube-proxy.tar", proxy_image)
        _add(archive, "images/pause.tar", image.getvalue())
        _add(archive, "images/after.tar", bytes(10_000_000))
    return path


def _add(archive: tarfile.TarFile, name: str, content: bytes) -> None:
    header = tarfile.TarInfo(name)
    header.size = len(content)
    archive.addfile(header, io.BytesIO(content))


def install(
    machine: Sandbox,
    programs: tuple[str, str],
    groups: str,
    *,
    container: bool,
    mode: str = "w:gz",
    control_plane: bool = True,
    proxy_image: bytes = b"",
    **options: bool,
) -> str:
    """Install a package of these programs on a machine with control groups of that file system; its log.

    proxy_image: kube-proxy's image. Without it, the machine gets a stand-in for iptables.
    """
    version, help_text = programs
    machine.program(
        "containerd", f"#!/bin/bash\necho containerd github.com/containerd/containerd {version}\n"
    )
    machine.program(
        "kubelet", f"#!/bin/bash\n[[ $1 == --help ]] && echo '      {help_text}' && seq 100000 || echo v1\n"
    )
    machine.program("ctr", CTR)
    if not proxy_image:
        machine.program("iptables", "#!/bin/bash\n")
    machine.program("etcd", "#!/bin/bash\n")
    machine.program("systemd-detect-virt", f"#!/bin/bash\nexit {0 if container else 1}\n")
    machine.program(
        "stat", f'#!/bin/bash\n[[ $1 != --file-system ]] || exec echo {groups}\nexec /bin/stat "$@"\n'
    )
    machine.path("/etc/machine-id").write_text("0123456789abcdef0123456789abcdef\n")
    package = _package(machine.folder, mode, proxy_image)
    digest = hashlib.sha256(package.read_bytes()).hexdigest()
    arguments = f"file://{package}", digest, "v1.37.3", "registry.example/acs"
    operation = install_package(*arguments, control_plane=control_plane, **options)
    result = machine.launch(operation)
    assert result.code == 0, result.output
    return result.output
