"""The source `official`: everything from the projects' own downloads."""

from pathlib import Path

from wdrip.models.base.version import minor
from wdrip.models.config.optional_addon import NETWORK_POLICY, OLDEST_KUBERNETES
from wdrip.models.package import ARCHITECTURE, PackageVersions
from wdrip.package import network_policy, official
from wdrip.package.components import (
    CONTROL_PLANE,
    KUBERNETES_BINARIES,
    PAUSE,
    PLUGINS,
    RUNTIME_BINARIES,
    Components,
    ImageWriter,
    binary_image,
    etcd_binaries,
    recipe,
    renamed_image,
)
from wdrip.package.container_image import write_with_program
from wdrip.package.licences import Found, describe
from wdrip.package.store import Report, cached
from wdrip.package.versions import Companions, companions

_ARCHIVED_IMAGES = (*CONTROL_PLANE, "kube-proxy")


def collect(cache: Path, version: str, site: official.OfficialSite, report: Report) -> Components:
    """Download all components. Nothing is compiled or run, so this works on any host.

    Raises InvalidInput for a version that was never released, TemporaryError if the network fails, and
    PermanentError for other failures.
    """
    table = companions(version)
    server = site.fetch(official.kubernetes_server(version, ARCHITECTURE))
    runtime = site.fetch(official.containerd(table.containerd, ARCHITECTURE))
    runc = site.fetch(official.runc(table.runc, ARCHITECTURE))
    cni = site.fetch(official.cni(table.cni, ARCHITECTURE))
    etcd = site.fetch(official.etcd(table.etcd, ARCHITECTURE))
    coredns = site.fetch(official.coredns(table.coredns, ARCHITECTURE))
    crictl = site.fetch(official.crictl(table.crictl, ARCHITECTURE)) if table.crictl else None
    router_version = network_policy.VERSION if minor(version) >= OLDEST_KUBERNETES else None
    router = site.fetch(official.kube_router(router_version, ARCHITECTURE)) if router_version else None

    def unpack(target: Path) -> None:
        report("unpacking the downloads")
        inside = "kubernetes/server/bin"
        wanted = {f"{inside}/{name}": name for name in KUBERNETES_BINARIES}
        wanted |= {f"{inside}/{name}.tar": f"{name}.tar" for name in _ARCHIVED_IMAGES}
        official.unpack(server, wanted, target)
        official.unpack(runtime, {f"bin/{name}": name for name in RUNTIME_BINARIES}, target)
        official.unpack(cni, {name: name for name in PLUGINS}, target)
        folder = f"etcd-v{table.etcd}-linux-{ARCHITECTURE}"
        official.unpack(etcd, {f"{folder}/{name}": name for name in etcd_binaries(table.etcd)}, target)
        official.unpack(coredns, {"coredns": "coredns"}, target)
        if crictl is not None:
            official.unpack(crictl, {"crictl": "crictl"}, target)
        if router is not None:
            official.unpack(router, {network_policy.PROGRAM: network_policy.PROGRAM}, target)
        (target / "runc").write_bytes(runc.read_bytes())

    key = recipe(version, table, router_version, Path(__file__))
    parts = cached(cache / "kubernetes" / f"{version}-official-{key}", unpack, report)
    images: dict[str, ImageWriter] = {name: renamed_image(parts / f"{name}.tar") for name in _ARCHIVED_IMAGES}
    images["coredns"] = binary_image(parts / "coredns", "/coredns")
    images["pause"] = binary_image(PAUSE, "/pause")
    if router is not None:
        # kube-router calls iptables and ipset, which kube-proxy's image has.
        images[NETWORK_POLICY.name] = lambda target, name: write_with_program(
            target, parts / "kube-proxy.tar", name, parts / network_policy.PROGRAM, instead_of="kube-proxy"
        )
    names = (*KUBERNETES_BINARIES, *RUNTIME_BINARIES, *etcd_binaries(table.etcd), "runc")
    binaries = {name: parts / name for name in names}
    if table.crictl is not None:
        binaries["crictl"] = parts / "crictl"
    licences, texts = describe(_project_licences(version, table, router_version))
    return Components(
        origin="official",
        versions=PackageVersions(kubernetes=version, **vars(table)),
        binaries=binaries,
        plugins={name: parts / name for name in PLUGINS},
        images=images,
        licences=licences,
        licence_texts=texts,
    )


def _project_licences(version: str, table: Companions, router: str | None) -> list[Found]:
    """All projects use Apache-2.0. They publish the licences of their dependencies themselves."""
    projects = {
        "k8s.io/kubernetes": version,
        "go.etcd.io/etcd": table.etcd,
        "github.com/containerd/containerd": table.containerd,
        "github.com/opencontainers/runc": table.runc,
        "github.com/containernetworking/plugins": table.cni,
        "github.com/coredns/coredns": table.coredns,
        "sigs.k8s.io/cri-tools": table.crictl,
        "github.com/cloudnativelabs/kube-router": router,
    }
    return [
        Found(what, release, declared="Apache-2.0")
        for what, release in projects.items()
        if release is not None
    ]
