"""The kubelet's `resolvConf` follows its own machine, unless the user has set it."""

import re

import pytest
import yaml

from tests.wdrip.nodes.installed_package import TODAY, install
from wdrip.nodes.launcher import render_standalone

RESOLVED = "/run/systemd/resolve/resolv.conf"
STUB, CLOUD = "127.0.0.53", "192.0.2.53"


def choose(machine, command, downloaded, service, server):
    """Run the command on a machine whose systemd-resolved is in that state; return `resolvConf`."""
    machine.run(
        "mkdir -p /var/lib/kubelet /run/systemd/resolve; "
        f"rm -f {RESOLVED} /etc/resolv.conf; echo nameserver {server} >/etc/resolv.conf"
    )
    if service != "absent":
        machine.path(RESOLVED).write_text(f"nameserver {CLOUD}\n")
    machine.program("systemctl", f"#!/bin/bash\nexit {0 if service == 'active' else 3}\n")
    file, others = machine.path("/var/lib/kubelet/config.yaml"), {"kind": "KubeletConfiguration", "port": 1}
    file.write_text(yaml.safe_dump(others if downloaded is None else others | {"resolvConf": downloaded}))
    for _ in range(2):
        done = machine.run(command)
        assert done.code == 0, done.output
    assert file.read_text().count("resolvConf") <= 1
    settings = yaml.safe_load(file.read_text())
    chosen = settings.pop("resolvConf", None)
    assert settings == others
    return chosen


@pytest.mark.parametrize("downloaded", [None, RESOLVED])
@pytest.mark.parametrize(
    ("service", "server", "expected"),
    [
        ("active", STUB, RESOLVED),
        ("active", CLOUD, RESOLVED),
        ("restarting", STUB, RESOLVED),
        ("stopped", CLOUD, None),
        ("absent", CLOUD, None),
    ],
)
def test_the_machine_decides_whatever_the_first_master_had(sandbox, downloaded, service, server, expected):
    assert choose(sandbox, render_standalone("set-resolv-conf"), downloaded, service, server) == expected


@pytest.mark.parametrize("own", ["/etc/pods.conf", "/etc/resolv.conf", ""])
@pytest.mark.parametrize("service", ["active", "absent"])
def test_a_users_value_in_the_config_map_stays(sandbox, own, service):
    assert choose(sandbox, render_standalone("set-resolv-conf"), own, service, CLOUD) == own


@pytest.mark.parametrize(("own", "expected"), [(False, None), (True, RESOLVED)])
@pytest.mark.usefixtures("without_boot_preparations")
def test_it_is_chosen_at_each_start_unless_the_configuration_has_it(sandbox, own, expected):
    install(sandbox, TODAY, "tmpfs", container=True, own_resolv_conf=own)
    unit = sandbox.path("/etc/systemd/system/kubelet.service").read_text()
    command = " && ".join(re.findall(r"(?m)^ExecStartPre=-?(.+)", unit))
    assert choose(sandbox, command, RESOLVED, "absent", CLOUD) == expected
