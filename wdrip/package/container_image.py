"""Container images as docker-archive tars, which `ctr images import` reads without any registry.

A docker-archive holds `manifest.json` (which config and layers make which names), one config per image and
one tar per layer. Layers stay uncompressed: the package around them is compressed already, and the machine
would have to unpack them twice.
"""

import hashlib
import io
import json
import posixpath
import tarfile
import tempfile
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath
from typing import Any, cast

from wdrip.errors import PermanentError
from wdrip.models.package import ARCHITECTURE
from wdrip.package.archive import Member, Members, write_tar

_CREATED = "2020-01-01T00:00:00Z"
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


@dataclass(frozen=True)
class ContainerImage:
    """One image. `name` is complete, e.g. `wdrip.local/kube-scheduler:v1.20.2`."""

    name: str
    layer: Members
    entrypoint: tuple[str, ...]
    base: Members = field(default_factory=dict)
    """Finished layers below `layer`, the lowest first, by the sha256 of their uncompressed content."""


def write_image(target: Path, image: ContainerImage, architecture: str) -> None:
    """Write the image as a docker-archive to `target`; the same image gives the same bytes."""
    with tempfile.NamedTemporaryFile(dir=target.parent, prefix=".layer-") as layer:
        write_tar(layer, image.layer)
        layer.flush()
        layer.seek(0)
        diff_id = hashlib.file_digest(layer, "sha256").hexdigest()
        layers = {**image.base, diff_id: Member(Path(layer.name))}
        config = json.dumps(
            {
                "architecture": architecture,
                "config": {
                    "Entrypoint": list(image.entrypoint),
                    "Env": [f"PATH={_PATH}"],
                    "WorkingDir": "/",
                },
                "created": _CREATED,
                "history": [{"created": _CREATED, "created_by": "wdrip build"}] * len(layers),
                "os": "linux",
                "rootfs": {"diff_ids": [f"sha256:{digest}" for digest in layers], "type": "layers"},
            },
            sort_keys=True,
        ).encode()
        config_name = f"{hashlib.sha256(config).hexdigest()}.json"
        files = {f"{digest}.tar": member for digest, member in layers.items()}
        manifest = [{"Config": config_name, "Layers": list(files), "RepoTags": [image.name]}]
        members = {
            "manifest.json": Member(json.dumps(manifest).encode()),
            config_name: Member(config),
            **files,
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


def _read_image(source: Path) -> tuple[dict[str, Member], dict[str, Any]]:
    """Return the members of a docker-archive, and its image's entry in `manifest.json`.

    Raises PermanentError when `source` holds several images or is not a docker-archive.
    """
    try:
        members = _read_members(source)
        manifest = json.loads(_content(members, "manifest.json"))
    except KeyError as missing:
        raise PermanentError(f"{source.name} is not a docker-archive: it lacks {missing}") from missing
    except (tarfile.TarError, ValueError) as error:
        raise PermanentError(f"{source.name} is not a docker-archive: {error}") from error
    if not isinstance(manifest, list) or len(manifest) != 1:
        raise PermanentError(f"{source.name} does not hold exactly one image")
    return members, manifest[0]


def _content(members: Members, path: str) -> bytes:
    """Return a member's content. Docker writes a link in place of a layer that the archive already has."""
    member = members[path]
    if member.link is not None:
        member = members[posixpath.normpath(posixpath.join(posixpath.dirname(path), member.link))]
    return cast("bytes", member.source or b"")


def write_with_program(target: Path, source: Path, name: str, program: Path, *, instead_of: str) -> None:
    """Write an image that runs `program` on the base layers of a published docker-archive.

    instead_of: the source's own program in /usr/local/bin, whose layer is left out.
    Raises PermanentError as `write_renamed` does.
    """
    members, entry = _read_image(source)
    diff_ids = json.loads(_content(members, entry["Config"]))["rootfs"]["diff_ids"]
    base: dict[str, Member] = {}
    for path, diff_id in zip(entry["Layers"], diff_ids, strict=True):
        layer = _content(members, path)
        with tarfile.open(fileobj=io.BytesIO(layer)) as files:
            if f"usr/local/bin/{instead_of}" not in map(posixpath.normpath, files.getnames()):
                base[diff_id.removeprefix("sha256:")] = Member(layer)
    path = f"usr/local/bin/{program.name}"
    image = ContainerImage(name, {path: Member(program, mode=0o755)}, (f"/{path}",), base)
    write_image(target, image, ARCHITECTURE)


def write_renamed(target: Path, source: Path, name: str) -> None:
    """Copy a docker-archive of one image to `target` under another name.

    Raises PermanentError when `source` holds several images or is not a docker-archive.
    """
    members, entry = _read_image(source)
    # Other descriptions of the same image would still hold the first name: an older one, and OCI's, which
    # containerd prefers. Docker writes all of them since 25.
    for other in ("repositories", "index.json", "oci-layout"):
        members.pop(other, None)
    manifest = [entry | {"RepoTags": [name]}]
    members["manifest.json"] = Member(json.dumps(manifest, sort_keys=True).encode())
    with target.open("wb") as output:
        write_tar(output, members)
