"""Faults beneath the cluster, made on one master of three: what wdrip does about each is in
docs/reference/healing/healing.md.

A client writes throughout, since the other two have a quorum. Each fault ends before the next begins.
"""

import os
import re
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest

from localcloud.core.context import cloud_identity
from localcloud.machines.control_groups import ControlGroups
from tests.e2e.fault import tolerated, trigger_pass
from tests.e2e.live_cluster import JOINED_SECONDS, LiveCluster, answered
from wdrip.clients.ecs import Instance
from wdrip.errors import WdripError
from wdrip.nodes.launcher import ExitCode, launch
from wdrip.nodes.operations import restart_services

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(900)]

LASTS_SECONDS = 45.0
"""How long a fault lasts that wdrip must tolerate, not repair: a pass takes a few seconds."""

LOSS = "INPUT --in-interface eth0 --match statistic --mode random --probability 0.2 --jump DROP"

_FILL_DISK = """
set -e
systemctl stop etcd
mkdir -p /mnt/small
mount -t tmpfs -o size=200m small /mnt/small
for folder in etcd wdrip/operations; do
    mkdir -p "/mnt/small/$folder"
    cp --archive --sparse=always "/var/lib/$folder/." "/mnt/small/$folder"
    mount --bind "/mnt/small/$folder" "/var/lib/$folder"
done
systemctl start --no-block etcd
systemd-run --quiet --unit=fill /bin/sh -c 'while :; do cat /dev/zero >>/mnt/small/fill; sleep 0.2; done'
"""
"""A disk of its own for what etcd and wdrip write there. What a failing etcd gives back is taken at once."""

_FREE_DISK = """
set -e
systemctl stop fill etcd
umount --lazy /var/lib/etcd /var/lib/wdrip/operations
rm -rf /var/lib/etcd/member-data
cp --archive /mnt/small/etcd/member-data /var/lib/etcd/
umount --lazy /mnt/small
systemctl start --no-block etcd
"""

BOOTS = 3
_REBOOT_IN_A_LOOP = f"""
cat >/etc/systemd/system/loop.service <<'UNIT'
[Service]
ExecStartPre=/bin/sh -c 'sleep 20; echo >>/boots'
ExecStart=/bin/sh -c '[ $$(wc -l </boots) -gt {BOOTS} ] || systemctl reboot --force --force'
[Install]
WantedBy=multi-user.target
UNIT
systemctl enable loop
systemctl start --no-block loop
"""


def test_an_etcd_that_is_killed_for_memory_is_back_before_wdrip_has_anything_to_do(
    shared: LiveCluster,
) -> None:
    leader = _leader(shared)
    with tolerated(shared) as fault:
        for _ in range(3):
            _kill_and_await(shared, leader, "etcd", signal.SIGKILL)
    assert fault.steps() == []


def test_leader_with_a_slow_disk_is_tolerated(shared: LiveCluster) -> None:
    leader = _leader(shared)
    with tolerated(shared) as fault:
        before = _syncs(shared, leader)
        delay = ("-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:delay_enter=500000")
        quiet = ("-f", "-qq", "-o", "/dev/null")
        slow = subprocess.Popen(["strace", *quiet, *delay, "-p", str(_pid(shared, leader, "etcd"))])
        try:
            trigger_pass(shared, LASTS_SECONDS)
            number, seconds = (now - then for now, then in zip(_syncs(shared, leader), before, strict=True))
        finally:
            slow.terminate()
            slow.wait(timeout=30)
        fault.tell(f"{number:.0f} syncs took {seconds:.0f} s")
        assert seconds > LASTS_SECONDS / 3


def test_leader_that_loses_a_fifth_of_its_packets_is_tolerated(shared: LiveCluster) -> None:
    leader = _leader(shared).instance_id
    with tolerated(shared) as fault:
        assert shared.on(leader, f"iptables --insert {LOSS}").exit_code == 0
        trigger_pass(shared, LASTS_SECONDS)
        told = "iptables --list INPUT --verbose --exact --numeric | grep 'statistic mode'"
        ended = shared.on(leader, f"{told}; iptables --delete {LOSS}")
        assert ended.exit_code == 0, ended.output
        lost = int(ended.output.split()[0])
        fault.tell(f"{lost} packets were lost")
        assert lost > 100


def test_an_api_server_that_hangs_behind_its_open_port_is_started_again(shared: LiveCluster) -> None:
    """The load balancer sees an open port; the master's kubelet stops reporting."""
    master = shared.masters()[0]
    with tolerated(shared) as fault:
        hung = _pid(shared, master, "kube-apiserver")
        os.kill(hung, signal.SIGSTOP)
        fault.await_out_of_service(180)
        shared.stack.until(lambda: not Path(f"/proc/{hung}").exists(), 240, "the hung one to be ended")
        fault.tell("the hung one has ended")


def test_full_disk_is_reported_and_the_master_recovers_with_free_space(shared: LiveCluster) -> None:
    master = shared.masters()[0].instance_id
    with tolerated(shared) as fault:
        filled = shared.on(master, _FILL_DISK)
        assert filled.exit_code == 0, filled.output
        fault.await_out_of_service(180)
        restarted = shared.on(master, "".join(launch(restart_services(), 30)))
        assert restarted.exit_code == ExitCode.NO_SPACE
        assert "No space left" in restarted.output
        freed = shared.on(master, _FREE_DISK)
        assert freed.exit_code == 0, freed.output


def test_a_master_that_reboots_in_a_loop_serves_nobody_and_stays_a_member(shared: LiveCluster) -> None:
    """It is replaced only when the loop has no end: the planners' tests have that."""
    master = shared.masters()[0].instance_id
    with tolerated(shared) as fault:
        assert shared.on(master, _REBOOT_IN_A_LOOP).exit_code == 0
        fault.await_out_of_service(180)
        ended = f"test $(wc -l </boots) -gt {BOOTS}"
        shared.stack.until(
            answered(lambda: _succeeds(shared, master, ended)), JOINED_SECONDS, "the loop to end"
        )
        fault.tell("the loop has ended")


def _succeeds(shared: LiveCluster, instance_id: str, script: str) -> bool:
    """Whether the script says yes; no while the machine is down."""
    with suppress(WdripError):
        return shared.on(instance_id, script, seconds=10).exit_code == 0
    return False


def _leader(shared: LiveCluster) -> Instance:
    (name,) = [member.name for member in shared.members() if member.leader]
    return next(master for master in shared.masters() if name.endswith(master.instance_id))


def _pids(shared: LiveCluster, machine: Instance, program: str) -> set[int]:
    """Its processes of that name, by their ids on this host."""
    found = set()
    for pid in ControlGroups(cloud_identity(shared.stack.state / "cloud")).pids(machine.instance_id):
        with suppress(OSError):
            if Path(f"/proc/{pid}/comm").read_text().strip() == program:
                found.add(pid)
    return found


def _pid(shared: LiveCluster, machine: Instance, program: str) -> int:
    (pid,) = _pids(shared, machine, program)
    return pid


def _kill_and_await(shared: LiveCluster, machine: Instance, program: str, how: signal.Signals) -> None:
    """Kill the process, and wait until it runs again."""
    before = _pid(shared, machine, program)
    os.kill(before, how)
    shared.stack.until(
        lambda: bool(_pids(shared, machine, program) - {before}), 60, f"{program} to run again"
    )


def _syncs(shared: LiveCluster, machine: Instance) -> tuple[float, float]:
    """How often etcd there has synced its log, and how many seconds that took in all."""
    metrics = shared.on(
        machine.instance_id, "curl --silent http://127.0.0.1:2381/metrics | grep wal_fsync"
    ).output
    number, seconds = (
        float(re.findall(rf"^etcd_disk_wal_fsync_duration_seconds_{item} (\S+)$", metrics, re.MULTILINE)[0])
        for item in ("count", "sum")
    )
    return number, seconds
