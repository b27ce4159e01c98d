"""The scripts on a change's new and leaving masters. Small programs play containerd, kubectl and curl."""

import pytest

from tests.wdrip.nodes.sandbox import Sandbox
from wdrip.nodes.change_operations import check_master, parse_master_problems, stop_api_server

_CTR = """#!/bin/bash
case $* in
*"containers list"*) echo "${*: -1}" | sed 's/.*==//' ;;
*"tasks list") sed 's/$/ 1 RUNNING/' /run/running ;;
*"tasks kill"*) echo "${*: -2}" >>/run/signals ;;
esac
"""

_CURL = """#!/bin/bash
echo probe >>/run/signals
(($(grep -c probe /run/signals) < 2)) || exit 7
"""
"""The port is closed at the second probe."""


@pytest.fixture
def master(sandbox: Sandbox) -> Sandbox:
    sandbox.program("ctr", _CTR)
    sandbox.program("curl", _CURL)
    sandbox.program("sleep", "#!/bin/bash\nexec /bin/sleep 0.05\n")
    sandbox.path("/run/running").write_text("kube-controller-manager\nkube-scheduler\n")
    return sandbox


@pytest.mark.parametrize(
    ("meanwhile", "problems"),
    [
        ("echo secret/a", {}),
        ("echo no key >&2; exit 1", {"secrets": "its API server cannot read the Secrets: no key"}),
        ("[[ $* != *logs* ]] || { echo no route to host >&2; exit 1; }", {}),
        (
            "[[ $* != *logs* ]] || { echo Forbidden >&2; exit 1; }",
            {"kubelets": "logs and exec do not work through its API server: Forbidden"},
        ),
        ("sed -i /scheduler/d /run/running", {"kube-scheduler": "kube-scheduler does not run: "}),
    ],
)
def test_check_names_what_does_not_work(master: Sandbox, meanwhile: str, problems: dict[str, str]) -> None:
    master.program("kubectl", f"#!/bin/bash\n{meanwhile}\n")
    result = master.launch(check_master())
    assert (result.code, parse_master_problems(result.output)) == (0, problems)
    assert "secret/a" not in result.output


@pytest.mark.parametrize(("seconds", "waits"), [(0, True), (60, False)])
def test_check_watches_only_components_that_have_just_started(
    master: Sandbox, seconds: int, waits: bool
) -> None:
    for component in ("kube-controller-manager", "kube-scheduler"):
        task = f"/run/containerd/io.containerd.runtime.v2.task/k8s.io/{component}"
        master.run(f"mkdir -p {task} && touch --date '{seconds} seconds ago' {task}/init.pid")
    master.program("kubectl", "#!/bin/bash\n")
    master.program("sleep", "#!/bin/bash\n[[ $1 != 2 ]] || touch /run/waited\nexec /bin/sleep 0.05\n")
    assert master.launch(check_master()).code == 0
    assert master.path("/run/waited").exists() == waits


def test_api_server_is_killed_only_after_it_has_closed_its_port(master: Sandbox) -> None:
    assert master.launch(stop_api_server()).code == 0
    signals = master.path("/run/signals").read_text().splitlines()
    assert signals[-4:] == ["SIGTERM kube-apiserver", "probe", "probe", "SIGKILL kube-apiserver"]


@pytest.mark.parametrize(
    ("holder", "ends", "released"),
    [("${HOSTNAME}", True, True), ("${HOSTNAME}", False, False), ("other", True, False)],
)
def test_only_the_lease_of_its_own_ended_controller_manager_is_released(
    master: Sandbox, holder: str, ends: bool, released: bool
) -> None:
    master.program(
        "kubectl", f'#!/bin/bash\n[[ $1 == get ]] && echo "{holder}_1" || echo "$1" >>/run/signals\n'
    )
    if ends:
        master.path("/run/running").write_text("")
    assert master.launch(stop_api_server()).code == 0
    signals = master.path("/run/signals").read_text().splitlines()
    assert ("patch" in signals, signals[-1]) == (released, "SIGKILL kube-apiserver")
