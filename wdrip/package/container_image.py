"""Container images as docker-archive tars, which `ctr images import` reads without any registry.

A docker-archive holds `manifest.json` (which config and layers make which names), one config per image and
one tar per layer. Layers stay uncompressed: the package around them is compressed already, and the machine
would have to unpack them twice.
"""

import hashlib
import json
import tarfile
import tempfile
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import cast

from wdrip.errors import PermanentError
from wdrip.package.archive import Member, Members, write_tar

_CREATED = "2020-01-01T00:00:00Z"
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


@dataclass(frozen=True)
class ContainerImage:
    """One image of one layer. `name` is complete, e.g. `wdrip.local/kube-scheduler:v1.20.2`."""

    name: str
    layer: Members
    entrypoint: tuple[str, ...]


def write_image(target: Path, image: ContainerImage, architecture: str) -> None:
    """Write the image as a docker-archive to `target`; the same image gives the same bytes."""
    with tempfile.NamedTemporaryFile(dir=target.parent, prefix=".layer-") as layer:
        write_tar(layer, image.layer)
        layer.flush()
        layer.seek(0)
        diff_id = hashlib.file_digest(layer, "sha256").hexdigest()
        config = json.dumps(
            {
                "architecture": architecture,
                "config": {
                    "Entrypoint": list(image.entrypoint),
                    "Env": [f"PATH={_PATH}"],
                    "WorkingDir": "/",
                },
                "created": _CREATED,
                "history": [{"created": _CREATED, "created_by": "wdrip build"}],
                "os": "linux",
                "rootfs": {"diff_ids": [f"sha256:{diff_id}"], "type": "layers"},
            },
            sort_keys=True,
        ).encode()
        config_name = f"{hashlib.sha256(config).hexdigest()}.json"
        layer_name = f"{diff_id}.tar"
        manifest = [{"Config": config_name, "Layers": [layer_name], "RepoTags": [image.name]}]
        members = {
            "manifest.json": Member(json.dumps(manifest).encode()),
            config_name: Member(config),
            layer_name: Member(Path(layer.name)),
        }
        with target.open("wb") as archive:
            write_tar(archive, members)


def _read_members(source: Path) -> dict[str, Member]:
    """Read a tar into memory. On disk, the host's umask and file system would affect modes and names."""
    members = {}
    with tarfile.open(source, "r:", encoding="utf-8") as archive:
        for member in archive:
            path = PurePosixPath(member.name)
            if path.is_absolute() or ".." in path.parts:
                raise ValueError(f"{path} is outside the archive")
            if member.issym():
                members[str(path)] = Member(link=member.linkname)
            elif content := archive.extractfile(member):
                members[str(path)] = Member(content.read())
    return members


def write_renamed(target: Path, source: Path, name: str) -> None:
    """Copy a docker-archive of one image to `target` under another name.

    Raises PermanentError when `source` holds several images or is not a docker-archive.
    """
    try:
        members = _read_members(source)
        manifest = json.loads(cast("bytes", members["manifest.json"].source or b""))
    except KeyError as missing:
        raise PermanentError(f"{source.name} is not a docker-archive: it lacks {missing}") from missing
    except (tarfile.TarError, ValueError) as error:
        raise PermanentError(f"{source.name} is not a docker-archive: {error}") from error
    if not isinstance(manifest, list) or len(manifest) != 1:
        raise PermanentError(f"{source.name} does not hold exactly one image")
    # Other descriptions of the same image would still hold the first name: an older one, and OCI's, which
    # containerd prefers. Docker writes all of them since 25.
    for other in ("repositories", "index.json", "oci-layout"):
        members.pop(other, None)
    manifest[0]["RepoTags"] = [name]
    members["manifest.json"] = Member(json.dumps(manifest, sort_keys=True).encode())
    with target.open("wb") as output:
        write_tar(output, members)
