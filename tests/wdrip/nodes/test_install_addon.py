"""The image of an optional add-on reaches containerd, and stays there."""

from tests.wdrip.nodes.addon_package import IMAGE, package
from tests.wdrip.nodes.sandbox import Sandbox
from wdrip.nodes.launcher import ExitCode
from wdrip.nodes.operations import install_addon

CTR = """#!/bin/bash
[[ $4 != import ]] || cat >/run/imported
echo "$*" >>/run/calls
"""


def test_the_image_is_imported_and_never_removed_to_save_space(sandbox: Sandbox) -> None:
    sandbox.program("ctr", CTR)
    url, digest = package(sandbox.folder)
    result = sandbox.launch(install_addon(url, digest, IMAGE))
    assert result.code == 0, result.output
    assert sandbox.path("/run/imported").read_text() == "the image"
    pinned = f"--namespace k8s.io images label {IMAGE} io.cri-containerd.pinned=pinned"
    assert sandbox.path("/run/calls").read_text().splitlines()[1] == pinned
    assert list(sandbox.path("/var/lib/wdrip/package").iterdir()) == []


def test_package_with_the_wrong_hash_is_not_imported(sandbox: Sandbox) -> None:
    sandbox.program("ctr", CTR)
    url, _ = package(sandbox.folder)
    assert sandbox.launch(install_addon(url, "0" * 64, IMAGE)).code == ExitCode.PACKAGE_CORRUPTED
    assert not sandbox.path("/run/calls").exists()
