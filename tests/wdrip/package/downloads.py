"""A small stand-in for the projects' download sites: the published files by URL, and who asked for what."""

import hashlib
import io
import tarfile
import tempfile
from pathlib import Path

from urllib3 import HTTPResponse

from wdrip.package import network_policy, official
from wdrip.package.archive import Member, Members, write_tar
from wdrip.package.container_image import ContainerImage, write_image
from wdrip.package.official import Download
from wdrip.package.transfer import TransferError
from wdrip.package.versions import companions

# Prints what the real one prints for `config images list`, with another CoreDNS than the table's.
KUBEADM = b"""#!/bin/sh
for image in kube-apiserver:v1.37.3 kube-controller-manager:v1.37.3 kube-scheduler:v1.37.3 \\
  kube-proxy:v1.37.3 pause:3.10.2 etcd:3.7.0-0 coredns:v1.14.5; do echo "wdrip.local/$image"; done
"""

# Answers `--help` as Kubernetes' programs do.
PROGRAM = b"""#!/bin/sh
echo 'Generic flags:

      --profiling     Enable profiling. (default true)
  -v, --v Level       number for the log level, see --vmodule'
"""


def packed(members: Members) -> bytes:
    """A .tar.gz of the members."""
    plain = io.BytesIO()
    write_tar(plain, members)
    target = io.BytesIO()
    with tarfile.open(fileobj=target, mode="w:gz") as archive:
        plain.seek(0)
        with tarfile.open(fileobj=plain) as source:
            for member in source:
                archive.addfile(member, source.extractfile(member))
    return target.getvalue()


def image(name: str) -> bytes:
    """A published docker-archive of one image."""
    with tempfile.TemporaryDirectory() as scratch:
        path = Path(scratch) / "image.tar"
        published = f"registry.test/{name}-amd64:v1.37.3"
        layer = {f"usr/local/bin/{name}": Member(PROGRAM, mode=0o755)}
        tools = io.BytesIO()
        write_tar(tools, {"usr/sbin/ipset": Member(b"ipset")})
        base = {hashlib.sha256(tools.getvalue()).hexdigest(): Member(tools.getvalue())}
        write_image(path, ContainerImage(published, layer, (f"/usr/local/bin/{name}",), base), "amd64")
        return path.read_bytes()


class Downloads:
    """Serves Kubernetes 1.37.3 and what goes with it; `down` makes every host unreachable."""

    def __init__(self) -> None:
        self.files: dict[str, bytes] = {}
        self.asked: list[str] = []
        self.down: OSError | None = None
        server = {f"kubernetes/server/bin/{name}": Member(name.encode()) for name in ("kubelet", "kubectl")}
        server["kubernetes/server/bin/kubeadm"] = Member(KUBEADM)
        for name in ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy"):
            server[f"kubernetes/server/bin/{name}.tar"] = Member(image(name))
        table = companions("1.37.3")
        etcd = f"etcd-v{table.etcd}-linux-amd64"
        self.publish(official.kubernetes_server("1.37.3", "amd64"), packed(server))
        runtime = ("containerd", "containerd-shim-runc-v2", "ctr")
        self.publish(
            official.containerd(table.containerd, "amd64"),
            packed({f"bin/{name}": Member(b"GLIBC_2.31\0") for name in runtime}),
        )
        self.publish(official.runc(table.runc, "amd64"), b"runc")
        plugins = ("bridge", "host-local", "loopback", "portmap", "vrf")
        self.publish(
            official.cni(table.cni, "amd64"), packed({f"./{name}": Member(name.encode()) for name in plugins})
        )
        self.publish(
            official.etcd(table.etcd, "amd64"),
            packed(
                {
                    f"{etcd}/{name}": Member(name.encode())
                    for name in ("etcd", "etcdctl", "etcdutl", "README.md")
                }
            ),
        )
        self.publish(official.coredns(table.coredns, "amd64"), packed({"coredns": Member(b"coredns")}))
        crictl = official.crictl(table.crictl or "", "amd64")
        self.publish(crictl, packed({"crictl": Member(b"crictl")}))
        router = official.kube_router(network_policy.VERSION, "amd64")
        self.publish(router, packed({"kube-router": Member(b"kube-router"), "LICENSE": Member(b"")}))
        self.files["https://dl.k8s.io/release/stable-1.37.txt"] = b"v1.37.3"

    def publish(self, download: Download, content: bytes) -> None:
        """Puts a file and its checksum on the site."""
        self.files[download.url] = content
        digest = hashlib.new(download.algorithm, content).hexdigest()
        self.files[download.checksum_url] = f"{digest}  {download.name}\n".encode()

    def open(self, url: str, _timeout: float, _start: int = 0) -> HTTPResponse:
        """An opener as `OfficialSite` takes it."""
        self.asked.append(url)
        if self.down:
            raise self.down
        if url not in self.files:
            raise TransferError("HTTP Error 404: Not Found", 404)
        headers = {"Content-Length": str(len(self.files[url]))}
        return HTTPResponse(io.BytesIO(self.files[url]), headers, status=200, preload_content=False)
