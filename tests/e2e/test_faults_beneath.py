"""Faults beneath the cluster, made on one master of three: what wdrip does about each is in
docs/operations/faults.md.

Somebody writes through all of them, since the others keep the quorum. Each has ended before the next begins.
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
from tests.e2e.fault import let_wdrip_look, tolerated
from tests.e2e.kept import JOINED_SECONDS, Kept, answered
from wdrip.clients.ecs import Instance
from wdrip.errors import WdripError
from wdrip.nodes.exit_codes import ExitCode
from wdrip.nodes.launcher import launch
from wdrip.nodes.operations import restart_services

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(900)]

LASTS_SECONDS = 45.0
"""How long a fault lasts that wdrip has to bear, not to end: a look takes a few seconds."""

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


def test_an_etcd_that_is_killed_for_memory_is_back_before_wdrip_has_anything_to_do(kept: Kept) -> None:
    leader = _leader(kept)
    with tolerated(kept) as fault:
        for _ in range(3):
            _kill_and_await(kept, leader, "etcd", signal.SIGKILL)
    assert fault.steps() == []


def test_a_leader_whose_disk_takes_half_a_second_for_each_sync_is_borne(kept: Kept) -> None:
    leader = _leader(kept)
    with tolerated(kept) as fault:
        before = _syncs(kept, leader)
        delay = ("-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:delay_enter=500000")
        quiet = ("-f", "-qq", "-o", "/dev/null")
        slow = subprocess.Popen(["strace", *quiet, *delay, "-p", str(_pid(kept, leader, "etcd"))])
        try:
            let_wdrip_look(kept, LASTS_SECONDS)
            number, seconds = (now - then for now, then in zip(_syncs(kept, leader), before, strict=True))
        finally:
            slow.terminate()
            slow.wait(timeout=30)
        fault.tell(f"{number:.0f} syncs took {seconds:.0f} s")
        assert seconds > LASTS_SECONDS / 3


def test_a_leader_that_loses_a_fifth_of_its_packets_is_borne(kept: Kept) -> None:
    leader = _leader(kept).instance_id
    with tolerated(kept) as fault:
        assert kept.on(leader, f"iptables --insert {LOSS}").exit_code == 0
        let_wdrip_look(kept, LASTS_SECONDS)
        told = "iptables --list INPUT --verbose --exact --numeric | grep 'statistic mode'"
        ended = kept.on(leader, f"{told}; iptables --delete {LOSS}")
        assert ended.exit_code == 0, ended.output
        lost = int(ended.output.split()[0])
        fault.tell(f"{lost} packets were lost")
        assert lost > 100


def test_an_api_server_that_hangs_behind_its_open_port_is_started_again(kept: Kept) -> None:
    """The load balancer sees an open port; the kubelet beside it falls silent."""
    master = kept.masters()[0]
    with tolerated(kept) as fault:
        hung = _pid(kept, master, "kube-apiserver")
        os.kill(hung, signal.SIGSTOP)
        fault.await_out_of_service(180)
        kept.stack.until(lambda: not Path(f"/proc/{hung}").exists(), 240, "the hung one to be ended")
        fault.tell("the hung one has ended")


def test_a_master_with_a_full_disk_says_so_and_is_well_once_there_is_space(kept: Kept) -> None:
    master = kept.masters()[0].instance_id
    with tolerated(kept) as fault:
        filled = kept.on(master, _FILL_DISK)
        assert filled.exit_code == 0, filled.output
        fault.await_out_of_service(180)
        restarted = kept.on(master, launch(restart_services(), 30))
        assert restarted.exit_code == ExitCode.NO_SPACE
        assert "No space left on device" in restarted.output
        freed = kept.on(master, _FREE_DISK)
        assert freed.exit_code == 0, freed.output


def test_a_master_that_reboots_in_a_loop_serves_nobody_and_stays_a_member(kept: Kept) -> None:
    """It is replaced only when the loop has no end: the planners' tests have that."""
    master = kept.masters()[0].instance_id
    with tolerated(kept) as fault:
        assert kept.on(master, _REBOOT_IN_A_LOOP).exit_code == 0
        fault.await_out_of_service(180)
        ended = f"test $(wc -l </boots) -gt {BOOTS}"
        kept.stack.until(answered(lambda: _succeeds(kept, master, ended)), JOINED_SECONDS, "the loop to end")
        fault.tell("the loop has ended")


def _succeeds(kept: Kept, instance_id: str, script: str) -> bool:
    """Whether the script says yes; no while the machine is down."""
    with suppress(WdripError):
        return kept.on(instance_id, script, seconds=10).exit_code == 0
    return False


def _leader(kept: Kept) -> Instance:
    (name,) = [each.name for each in kept.members() if each.leader]
    return next(each for each in kept.masters() if name.endswith(each.instance_id))


def _pids(kept: Kept, machine: Instance, program: str) -> set[int]:
    """Its processes of that name, by their ids on this host."""
    found = set()
    for pid in ControlGroups(cloud_identity(kept.stack.state / "cloud")).pids(machine.instance_id):
        with suppress(OSError):
            if Path(f"/proc/{pid}/comm").read_text().strip() == program:
                found.add(pid)
    return found


def _pid(kept: Kept, machine: Instance, program: str) -> int:
    (pid,) = _pids(kept, machine, program)
    return pid


def _kill_and_await(kept: Kept, machine: Instance, program: str, how: signal.Signals) -> None:
    """End the program, and wait until it runs again."""
    before = _pid(kept, machine, program)
    os.kill(before, how)
    kept.stack.until(lambda: bool(_pids(kept, machine, program) - {before}), 60, f"{program} to run again")


def _syncs(kept: Kept, machine: Instance) -> tuple[float, float]:
    """How often etcd there has synced its log, and how many seconds that took in all."""
    metrics = kept.on(
        machine.instance_id, "curl --silent http://127.0.0.1:2381/metrics | grep wal_fsync"
    ).output
    number, seconds = (
        float(re.findall(rf"^etcd_disk_wal_fsync_duration_seconds_{each} (\S+)$", metrics, re.MULTILINE)[0])
        for each in ("count", "sum")
    )
    return number, seconds
