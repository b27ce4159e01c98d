"""ctr does not read containerd's configuration: each script tells it the snapshotter."""

import pytest

from tests.wdrip.nodes.addon_package import IMAGE, package
from tests.wdrip.nodes.installed_package import OLD, TODAY, install
from tests.wdrip.nodes.sandbox import Sandbox
from wdrip.nodes import operations

_CTR = """#!/bin/bash
[[ ${!#} != - ]] || cat >/dev/null
[[ $4 != list ]] || echo wdrip.local/kube-proxy:v1.37.3
[[ $* != *" --local "* ]] || flag=" --local"
[[ $4 != import ]] || echo "import ${CONTAINERD_SNAPSHOTTER:-overlayfs}$flag" >>/run/used
[[ $3 != run ]] || echo "run ${CONTAINERD_SNAPSHOTTER:-overlayfs}" >>/run/used
"""


@pytest.mark.parametrize(
    ("programs", "snapshotter", "flag"),
    [(TODAY, "overlayfs", " --local"), (TODAY, "native", " --local"), (OLD, "native", "")],
)
def test_imports_and_the_nftables_probe_use_the_snapshotter_of_the_pods(
    sandbox: Sandbox, monkeypatch: pytest.MonkeyPatch, programs: tuple[str, str], snapshotter: str, flag: str
) -> None:
    # The boot preparations would reach the host's control groups.
    monkeypatch.setattr(operations, "render_standalone", lambda _: "#!/bin/bash\n")
    monkeypatch.setattr("tests.wdrip.nodes.installed_package.CTR", _CTR)
    sandbox.program("mount", f"#!/bin/bash\n[[ {snapshotter} == overlayfs ]]\n")
    for program in ("umount", "kubectl"):
        sandbox.program(program, "#!/bin/bash\n")
    sandbox.program("kubeadm", "#!/bin/bash\necho v1.37.3\n")
    install(sandbox, programs, "tmpfs", container=True)
    sandbox.path("/etc/wdrip/bootstrap-token").write_text("abcdef.0123456789abcdef\n")
    for operation in (
        operations.install_addon(*package(sandbox.folder), IMAGE),
        operations.init_control_plane("kind: InitConfiguration\nmode: nftables\n", "n1"),
    ):
        result = sandbox.launch(operation)
        assert result.code == 0, result.output
    used = sandbox.path("/run/used").read_text().splitlines()
    assert used == [f"import {snapshotter}{flag}"] * 4 + [f"run {snapshotter}"]
