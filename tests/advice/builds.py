"""Lets `wdrip build` run without a network or a compiler. Packing, uploading and signing are real."""

import tempfile
from pathlib import Path

import pytest

from tests.wdrip.package.downloads import PROGRAM
from wdrip.models.package import PackageVersions
from wdrip.package import addons, kubernetes_source
from wdrip.package.components import CONTROL_PLANE, Components, Source, binary_image
from wdrip.package.official import OfficialSite
from wdrip.package.sources import Sources
from wdrip.package.versions import companions


def use_small_sources(monkeypatch: pytest.MonkeyPatch, folder: Path, edition: str = "") -> None:
    """Build every package from a few shell scripts, into an empty cache below `folder`.

    As on a host that cannot reach the official downloads, there are 1.20.2 and each release of 1.34 or later.
    Builds of the same `edition` have the same bytes. Each component knows `--profiling` and `--v`.
    """
    cache = Path(tempfile.mkdtemp(dir=folder))
    program = cache / "program"
    program.write_bytes(PROGRAM + f"# {edition}\n".encode())

    def collect(version: str, source: Source) -> Components:
        kubeadm = cache / f"kubeadm-{version}"
        kubeadm.write_text(companions(version).pause)
        images = {
            name: binary_image(program, f"/{name}")
            for name in (*CONTROL_PLANE, "kube-proxy", "pause", "coredns")
        }
        if version != kubernetes_source.VERSION:
            images["network-policy"] = binary_image(program, "/kube-router")
        versions = PackageVersions(kubernetes=version, **vars(companions(version)))
        return Components(source, versions, {"kubeadm": kubeadm}, {}, images, [], {})

    def refuse(_url: str, _timeout: float):
        raise OSError("no network")

    def open_sources(cache: Path, report) -> Sources:
        return Sources(
            cache,
            report,
            OfficialSite(cache, report, refuse),
            lambda _cache, version, _report: collect(version, "modules"),
            lambda _cache, _report: collect(kubernetes_source.VERSION, "distribution"),
        )

    parts = addons._Parts(binary_image(program, "/program"), [], {})
    monkeypatch.setenv("WDRIP_CACHE", str(cache))
    monkeypatch.setattr("wdrip.package.build.open_sources", open_sources)
    monkeypatch.setattr(addons, "_RECIPES", dict.fromkeys(addons._RECIPES, lambda *_: parts))
    # The command would otherwise change how the test process handles SIGTERM.
    monkeypatch.setattr("starters.build.signal.signal", lambda *_: None)
