"""The source `modules`: every Go binary built from published module versions."""

import os
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from wdrip.models.base.version import minor
from wdrip.models.config.optional_addon import NETWORK_POLICY, OLDEST_KUBERNETES
from wdrip.models.package import PackagedLicence, PackageVersions
from wdrip.package import golang, network_policy
from wdrip.package.components import (
    CONTROL_PLANE,
    KUBERNETES_BINARIES,
    PAUSE,
    PLUGINS,
    RUNTIME_BINARIES,
    Components,
    ImageWriter,
    Source,
    binary_image,
    debian_files,
    debian_versions,
    layer_image,
    recipe,
)
from wdrip.package.debian import DebianArchive, install_tools, installed_version
from wdrip.package.golang import Go, Project
from wdrip.package.licences import Found, debian_licences, describe, read_licences
from wdrip.package.packet_filter_layer import TOOLS, packet_filter_layer
from wdrip.package.store import Report, cached
from wdrip.package.versions import COMPANIONS, Companions, companions

MINORS = tuple(release for release in COMPANIONS if release != "1.20")
"""The minor versions that this source builds. 1.20 is too old for any Go that its dependencies accept."""

_CPU_MINUTES = 26
"""For all projects with cold caches: 17 to 28, depending on the CPU. Downloads and packing add two."""

_ETCD_MAIN = """package main

import (
	"os"

	"go.etcd.io/etcd/server/v3/etcdmain"
)

func main() { etcdmain.Main(os.Args) }
"""

_DNS = "github.com/coredns/coredns"
_DNS_PLUGINS = (
    *("acl", "any", "auto", "autopath", "bind", "bufsize", "cache", "cancel", "chaos", "debug", "dns64"),
    *("dnssec", "dnstap", "erratic", "errors", "file", "forward", "grpc", "health", "hosts", "k8s_external"),
    *("kubernetes", "loadbalance", "log", "loop", "metadata", "metrics", "nsid", "pprof", "ready", "reload"),
    *("rewrite", "root", "secondary", "sign", "template", "tls", "transfer", "whoami"),
)
_LATER_DNS_PLUGINS = (
    *("etcd", "geoip", "grpc_server", "header", "https", "https3", "local", "minimal", "multisocket"),
    *("proxyproto", "quic", "timeouts", "tsig", "view"),
)
"""All of CoreDNS' own plugins except azure, clouddns, nomad, route53 and trace, which pull in the SDKs of
other clouds and of tracing services. The later ones are not in the CoreDNS of Kubernetes 1.20."""

_JSON_MODULE_UPGRADES = ("github.com/json-iterator/go@v1.1.12", "github.com/modern-go/reflect2@v1.0.2")
"""Earlier versions, which Kubernetes' client had in 2020, crash when built with Go 1.18 or newer."""

_DNS_MAIN = """package main

import (
{plugins}
	"github.com/coredns/coredns/coremain"
)

func main() {{ coremain.Run() }}
"""

_RUNC_TOOLS = ("gcc", "libc6-dev", "libseccomp-dev", "pkg-config")


class Prebuilt(NamedTuple):
    """Binaries, by name, that were not built from modules."""

    binaries: Mapping[str, Path]
    licences: Sequence[Found]


def estimate_minutes() -> int:
    """Estimate the minutes of a first build on this host when it is otherwise idle."""
    return round(_CPU_MINUTES / (os.cpu_count() or 1)) + 2


def kubernetes(version: str) -> Project:
    """Describe the build of Kubernetes' seven binaries."""
    major, minor_number, _ = version.split(".")
    stamps = {
        "gitVersion": f"v{version}",
        "gitMajor": major,
        "gitMinor": minor_number,
        "gitTreeState": "clean",
        "gitCommit": "published-module",
    }
    variables = {
        f"{package}.{name}": value
        for package in ("k8s.io/component-base/version", "k8s.io/client-go/pkg/version")
        for name, value in stamps.items()
    }
    names = (*KUBERNETES_BINARIES, *CONTROL_PLANE, "kube-proxy")
    version_flags = {"kubeadm": ("version", "-o", "short"), "kubectl": ("version", "--client")}
    return Project(
        name="kubernetes",
        module="k8s.io/kubernetes",
        version=version,
        programs={name: f"k8s.io/kubernetes/cmd/{name}" for name in names},
        version_arguments={name: version_flags.get(name, ("--version",)) for name in names},
        variables=variables,
        staging=True,
    )


def etcd(version: str) -> Project:
    """Describe the build of etcd and its two tools. The server module has no main package."""
    return Project(
        name="etcd",
        module="go.etcd.io/etcd/server/v3",
        version=version,
        programs={
            "etcd": "./etcd",
            "etcdctl": "go.etcd.io/etcd/etcdctl/v3",
            "etcdutl": "go.etcd.io/etcd/etcdutl/v3",
        },
        version_arguments={"etcd": ("--version",), "etcdctl": ("version",), "etcdutl": ("version",)},
        imports=("go.etcd.io/etcd/server/v3/etcdmain",),
        mains={"etcd": _ETCD_MAIN},
    )


def containerd(version: str) -> Project:
    module = "github.com/containerd/containerd" + ("" if version.startswith("1.") else "/v2")
    return Project(
        name="containerd",
        module=module,
        version=version,
        programs={name: f"{module}/cmd/{name}" for name in RUNTIME_BINARIES},
        version_arguments={
            "containerd": ("--version",),
            "containerd-shim-runc-v2": ("-v",),
            "ctr": ("--version",),
        },
        tags=("netgo", "osusergo", "static_build"),
        variables={f"{module}/version.Version": f"v{version}", f"{module}/version.Package": module},
    )


def runc(version: str) -> Project:
    """Describe the build of runc, the only project with C code: its own startup code, and libseccomp."""
    return Project(
        name="runc",
        module="github.com/opencontainers/runc",
        version=version,
        programs={"runc": "github.com/opencontainers/runc"},
        version_arguments={"runc": ("--version",)},
        tags=("seccomp", "netgo", "osusergo"),
        external_linker=True,
    )


def cni_plugins(version: str) -> Project:
    module = "github.com/containernetworking/plugins"
    folders = {"bridge": "main", "host-local": "ipam", "loopback": "main", "portmap": "meta"}
    return Project(
        name="cni-plugins",
        module=module,
        version=version,
        programs={name: f"{module}/plugins/{folders[name]}/{name}" for name in PLUGINS},
        version_arguments=dict.fromkeys(PLUGINS, ()),
        variables={f"{module}/pkg/utils/buildversion.BuildVersion": f"v{version}"},
    )


def crictl(version: str) -> Project:
    return Project(
        name="crictl",
        module="sigs.k8s.io/cri-tools",
        version=version,
        programs={"crictl": "sigs.k8s.io/cri-tools/cmd/crictl"},
        version_arguments={"crictl": ("--version",)},
        variables={"sigs.k8s.io/cri-tools/pkg/version.Version": f"v{version}"},
    )


def coredns(version: str) -> Project:
    is_old = minor(version) < (1, 8)
    names = _DNS_PLUGINS if is_old else sorted((*_DNS_PLUGINS, *_LATER_DNS_PLUGINS))
    plugins = [f"{_DNS}/plugin/{name}" for name in names]
    paths = plugins if is_old else ["github.com/coredns/caddy/onevent", *plugins]
    return Project(
        name="coredns",
        module=_DNS,
        version=version,
        programs={"coredns": "./coredns"},
        version_arguments={"coredns": ("-version",)},
        imports=(f"{_DNS}/coremain", *plugins),
        mains={"coredns": _DNS_MAIN.format(plugins="\n".join(f'\t_ "{path}"' for path in paths))},
        newer=_JSON_MODULE_UPGRADES if is_old else (),
    )


def projects(version: str, table: Companions) -> list[Project]:
    """List the projects to build for a Kubernetes version, small ones first, so that failures show early."""
    small = [runc(table.runc), cni_plugins(table.cni), etcd(table.etcd), containerd(table.containerd)]
    if table.crictl is not None:
        small.append(crictl(table.crictl))
    return [*small, coredns(table.coredns), kubernetes(version)]


def collect(
    cache: Path, version: str, report: Report, toolchain: Callable[[Path, Report], Go] = Go
) -> Components:
    """Build what the cache does not have. Raises InvalidInput for a version that is not published,
    PermanentError when something cannot be built."""
    table = companions(version)
    go = toolchain(cache, report)
    go.require_published("k8s.io/kubernetes", version)
    versions = PackageVersions(kubernetes=version, **vars(table))
    return components(cache, go, report, "modules", versions, projects(version, table), Prebuilt({}, []))


def components(
    cache: Path,
    go: Go,
    report: Report,
    origin: Source,
    versions: PackageVersions,
    to_build: Sequence[Project],
    prebuilt: Prebuilt,
) -> Components:
    """Build the projects and combine them with the prebuilt binaries. Raises PermanentError."""
    archive = DebianArchive(cache / "apt", report)
    tools = debian_files(cache, "proxy-tools", TOOLS, archive, report)
    built = dict(prebuilt.binaries)
    licences: list[PackagedLicence] = []
    texts: dict[str, Path] = {}
    builds = [(project, go) for project in to_build]
    if versions.coredns and minor(versions.kubernetes) >= OLDEST_KUBERNETES:
        builds.append((network_policy.project(versions.coredns), network_policy.SharingGo(cache, report)))
    for project, toolchain in builds:
        directory = build_project(cache, project, toolchain, report)
        built |= {name: directory / name for name in project.programs}
        described, files = read_licences(directory)
        licences += described
        texts |= files
    packaged, files = describe([*prebuilt.licences, *_debian_licences(tools)])
    images: dict[str, ImageWriter] = {
        name: binary_image(built[name], f"/usr/local/bin/{name}") for name in CONTROL_PLANE
    }
    images["kube-proxy"] = layer_image(
        packet_filter_layer(tools, built["kube-proxy"], "kube-proxy"), "/usr/local/bin/kube-proxy"
    )
    if firewall := built.pop(network_policy.PROGRAM, None):
        layer = packet_filter_layer(tools, firewall, firewall.name)
        images[NETWORK_POLICY.name] = layer_image(layer, f"/usr/local/bin/{firewall.name}")
    images["coredns"] = binary_image(built["coredns"], "/coredns")
    images["pause"] = binary_image(PAUSE, "/pause")
    in_images = {*CONTROL_PLANE, "kube-proxy", "coredns"}
    return Components(
        origin=origin,
        versions=versions,
        binaries={
            name: path for name, path in built.items() if name not in in_images and name not in PLUGINS
        },
        plugins={name: built[name] for name in PLUGINS},
        images=images,
        licences=_deduplicate([*licences, *packaged]),
        licence_texts={**texts, **files},
    )


def build_project(cache: Path, project: Project, go: Go, report: Report) -> Path:
    """Build the project unless it is cached, and return its directory. Raises PermanentError."""
    key = recipe(project, golang.GO, Path(golang.__file__))
    if project.external_linker:
        install_tools(_RUNC_TOOLS, report)
    return cached(
        cache / "built" / f"{project.name}-{project.version}-{key}",
        lambda target: go.build(project, target),
        report,
    )


def _debian_licences(tools: Path) -> list[Found]:
    """Return the licences of the packages in kube-proxy's image and of the libraries in runc."""
    linked = [
        Found(f"debian:{name}", installed_version(name), (Path(f"/usr/share/doc/{name}/copyright"),))
        for name in ("libseccomp-dev", "libc6-dev")
    ]
    return [*linked, *debian_licences(tools, debian_versions(tools).items())]


def _deduplicate(licences: list[PackagedLicence]) -> list[PackagedLicence]:
    by_name = {(licence.what, licence.version): licence for licence in licences}
    return [by_name[name] for name in sorted(by_name)]
