"""A sandbox for each test that runs scripts, and what a real etcd needs."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from localcloud.images import default_cache
from tests.wdrip.nodes.sandbox import Sandbox
from wdrip.nodes import operations
from wdrip.nodes.launcher import render_standalone
from wdrip.package import NEWEST_VERSION, OLDEST_VERSION
from wdrip.package.build import build_package
from wdrip.package.components import etcd_binaries
from wdrip.package.extract import extract_binary
from wdrip.security.bundle import SecretsBundle


@pytest.fixture
def sandbox(tmp_path: Path) -> Iterator[Sandbox]:
    """A sandbox that is removed after the test."""
    sandbox = Sandbox(tmp_path)
    try:
        yield sandbox
    finally:
        sandbox.close()


@pytest.fixture
def without_boot_preparations(monkeypatch: pytest.MonkeyPatch) -> None:
    """They would reach the host's control groups."""
    monkeypatch.setattr(
        operations,
        "render_standalone",
        lambda name: "#!/bin/bash\n" if name == "prepare-host" else render_standalone(name),
    )


@pytest.fixture(scope="module", params=[OLDEST_VERSION, pytest.param(NEWEST_VERSION, marks=pytest.mark.long)])
def programs(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """etcd's programs in the package of that Kubernetes; since 3.6 snapshots are etcdutl's."""
    folder = tmp_path_factory.mktemp("programs")
    built = build_package(default_cache(), request.param, print)
    for program in etcd_binaries(built.manifest.versions.etcd):
        extract_binary(built, program, folder / program)
    return folder


@pytest.fixture(scope="module")
def bundle() -> SecretsBundle:
    return SecretsBundle.new("abcdef.0123456789abcdef")
