"""The images in Kubernetes' server archive, laid out like the official ones.

Sources:

* kubernetes/kubernetes, build/server-image/Dockerfile: a base image, then the program in /usr/local/bin. The
  entrypoint is /go-runner, which is kube-log-runner.
* kubernetes/kubernetes, build/lib/release.sh: `docker save` of registry.k8s.io/NAME-amd64:vVERSION.
* moby/moby, tarexport/save.go: Docker writes an OCI layout, and beside it manifest.json and `repositories`.
* kubernetes/release, images/build/distroless-iptables/distroless-bookworm/Dockerfile: kube-proxy's base is
  one layer with Debian's iptables, ipset and nft, dash as /bin/sh, and seven other commands.
* kubernetes-sigs/iptables-wrappers, iptables-wrapper-installer.sh: the six iptables commands are absolute
  links to a wrapper, which links them to the host's back end at its first call.

Differences: the control plane's base has glibc, because conda-forge's programs need its loader.
kube-apiserver has no file capability. kube-proxy's base has no kmod, and our own wrapper.
"""

import hashlib
import io
import json
from pathlib import Path

from wdrip.package.archive import Member, Members, tree_members, write_tar
from wdrip.package.components import debian_files
from wdrip.package.debian import DebianArchive
from wdrip.package.packet_filter_layer import TOOLS

BUSYBOX = "/opt/busybox"
"""In kube-proxy's image, for the test's pods. The official image has none, so wdrip must not find it."""

_SHELL_PACKAGES = ("coreutils", "dash", "grep", "libpcre2-8-0", "netbase")
_COMMANDS = ("usr/bin/wc", *(f"bin/{name}" for name in ("cat", "chmod", "dash", "grep", "ln", "rm", "sleep")))
_IPTABLES = [family + tool for family in ("iptables", "ip6tables") for tool in ("", "-save", "-restore")]
_WRAPPER = f"""#!/bin/sh
backend=legacy
if iptables-nft-save -t mangle 2>/dev/null | grep -q KUBE-; then backend=nft; fi
for name in {" ".join(_IPTABLES)}; do
  ln -sf /usr/sbin/xtables-$backend-multi /usr/sbin/$name || exit
done
exec "$0" "$@"
"""
_OCI = "application/vnd.oci.image"


def write_images(cache: Path, folder: Path, version: str) -> None:
    """Write NAME.tar and NAME.docker_tag beside the programs in `folder`."""
    packages = (*TOOLS, *_SHELL_PACKAGES)
    root = debian_files(cache, "release-images", packages, DebianArchive(cache / "apt", print), print)
    debian = tree_members(root)
    for name in ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy"):
        layers = [
            _proxy_base(debian) if name == "kube-proxy" else _select(debian, "lib/x86_64", "lib64/"),
            {f"usr/local/bin/{name}": Member(folder / name, mode=0o755)},
            {"go-runner": Member(folder / "kube-log-runner", mode=0o755)},
        ]
        _save(folder / f"{name}.tar", f"registry.k8s.io/{name}-amd64", f"v{version}", layers)
        (folder / f"{name}.docker_tag").write_text(f"v{version}\n")


def _select(files: Members, *prefixes: str) -> dict[str, Member]:
    return {path: file for path, file in files.items() if path.startswith(prefixes) and "/gconv/" not in path}


def _proxy_base(debian: Members) -> Members:
    return {
        **_select(debian, "lib/x86_64", "lib64/", "usr/lib/x86_64", "usr/sbin/ip", "usr/sbin/xtables"),
        **{path: debian[path] for path in (*_COMMANDS, "usr/sbin/nft", "etc/protocols")},
        **{f"usr/sbin/{name}": Member(link="/usr/sbin/iptables-wrapper") for name in _IPTABLES},
        "usr/sbin/iptables-wrapper": Member(_WRAPPER.encode(), mode=0o755),
        "bin/sh": Member(link="/bin/dash"),
        BUSYBOX[1:]: debian["bin/busybox"],
    }


def _save(target: Path, repository: str, tag: str, layers: list[Members]) -> None:
    """Write the image as `docker save` does."""
    files = {}

    def path(blob: dict) -> str:
        return f"blobs/{blob['digest'].replace(':', '/')}"

    def add(kind: str, content: bytes) -> dict:
        digest = f"sha256:{hashlib.sha256(content).hexdigest()}"
        blob = {"mediaType": f"{_OCI}.{kind}", "digest": digest, "size": len(content)}
        files[path(blob)] = content
        return blob

    blobs = [add("layer.v1.tar", _tar(layer)) for layer in layers]
    search = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
    settings = {
        "architecture": "amd64",
        "os": "linux",
        "config": {"Entrypoint": ["/go-runner"], "Env": [search]},
        "rootfs": {"type": "layers", "diff_ids": [blob["digest"] for blob in blobs]},
    }
    config = add("config.v1+json", _json(settings))
    manifest = add("manifest.v1+json", _json({"schemaVersion": 2, "config": config, "layers": blobs}))
    names = {"io.containerd.image.name": f"{repository}:{tag}", "org.opencontainers.image.ref.name": tag}
    image = {
        "Config": path(config),
        "RepoTags": [f"{repository}:{tag}"],
        "Layers": [path(blob) for blob in blobs],
        "LayerSources": {blob["digest"]: blob for blob in blobs},
    }
    files |= {
        "index.json": _json({"schemaVersion": 2, "manifests": [manifest | {"annotations": names}]}),
        "manifest.json": _json([image]),
        "oci-layout": _json({"imageLayoutVersion": "1.0.0"}),
        "repositories": _json({repository: {tag: blobs[-1]["digest"].removeprefix("sha256:")}}),
    }
    target.write_bytes(_tar({name: Member(content) for name, content in files.items()}))


def _json(document: object) -> bytes:
    return json.dumps(document).encode()


def _tar(members: Members) -> bytes:
    archive = io.BytesIO()
    write_tar(archive, members)
    return archive.getvalue()
