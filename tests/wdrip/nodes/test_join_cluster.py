"""A master whose join fails late: behind the load balancer, it cannot reach an API server through it."""

import pytest

from tests.wdrip.nodes.sandbox import Sandbox
from wdrip.nodes.operations import join_control_plane

BALANCER, OWN = "192.168.0.1", "192.168.0.77"
JOIN = join_control_plane("kind: JoinConfiguration\n", "n1", "api.wdrip", BALANCER, OWN)

_NOTES_ADDRESS = "#!/bin/bash\necho \"${0##*/} $(awk '/api.wdrip/ { print $1 }' /etc/hosts)\" >>/run/calls\n"


@pytest.fixture
def machine(sandbox: Sandbox) -> Sandbox:
    """With its secrets, and programs that note where the API server's name leads."""
    sandbox.run("mkdir -p /etc/kubernetes/pki /etc/wdrip")
    for file in ("kubernetes/pki/ca.crt", "wdrip/bootstrap.crt", "wdrip/bootstrap.key"):
        sandbox.path(f"/etc/{file}").write_text("pem", encoding="ascii")
    for program in ("kubeadm", "kubectl"):
        sandbox.program(program, _NOTES_ADDRESS)
    return sandbox


def calls(machine: Sandbox) -> list[str]:
    """Join; each program that ran, with the address."""
    result = machine.launch(JOIN)
    assert result.code == 0, result.output
    return machine.path("/run/calls").read_text(encoding="ascii").splitlines()


def test_it_uses_its_own_api_server_however_long_that_takes_to_start(machine: Sandbox) -> None:
    assert calls(machine) == [f"kubeadm {BALANCER}", f"kubectl {OWN}"]


def test_another_attempt_goes_through_its_own_api_server_when_that_is_ready(machine: Sandbox) -> None:
    machine.run("touch /etc/kubernetes/kubelet.conf")
    assert f"kubeadm {OWN}" in calls(machine)
