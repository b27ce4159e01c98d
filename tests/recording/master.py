"""A master in a sandbox, with a real etcd member and the real recorder, and the faults that it can suffer."""

import os
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

from tests.wdrip.nodes.etcd_machine import EtcdMachine

# The recorder's watch can then write 8 MiB, so that a few large values exceed one response's room.
_RUN_FOLDER = "mkdir -p /run/wdrip-recorder /run/units && mount -t tmpfs -o size=32m run /run/wdrip-recorder"
_RECORDER_UNIT = """#!/bin/bash
[[ ${!#} == wdrip-recorder ]] || exec /usr/local/sbin/systemctl-etcd "$@"
pid_file=/run/units/recorder.pid
case $1 in
    stop) [[ ! -e $pid_file ]] || kill -KILL -- "-$(cat $pid_file)"; rm -f $pid_file ;;
    start)
        [[ -e $pid_file || ! -e /usr/local/lib/wdrip/recorder ]] && exit 0
        rm -f /run/wdrip-recorder/*
        setsid /usr/local/lib/wdrip/recorder </dev/null &>>/run/recorder.log &
        echo $! >$pid_file ;;
esac
exit 0
"""
_CURL = """#!/bin/bash
[[ ! -e /run/cut-off || $* != *--form-string* ]] || exit 7
exec /usr/bin/curl "$@"
"""
_DATE = """#!/bin/bash
[[ ! -e /run/clock-error || $* != +%s%3N ]] || set -- -d "$(</run/clock-error) seconds" "$@"
exec /bin/date "$@"
"""
DATA = "/var/lib/etcd/member-data"
RECORDER_STATE = "/var/lib/wdrip/recorder"


class Master(EtcdMachine):
    def __init__(self, folder, programs, bundle, instance_id):
        super().__init__(folder, programs, bundle, instance_id)
        self.instance_id = instance_id
        self.final_log = None
        """The recorder's log, once the machine is gone."""
        # A sandbox's etcd does not listen on 127.0.0.1.
        redirected = f'"${{@/127.0.0.1:2379/{self.ip}:2379}}"'
        self.program("etcdctl", f"#!/bin/bash\nexec {programs}/etcdctl {redirected}\n")
        self.program("systemctl-etcd", self.path("/usr/local/sbin/systemctl").read_text())
        self.program("systemctl", _RECORDER_UNIT)
        self.program("curl", _CURL)
        self.program("date", _DATE)
        self.succeed(_RUN_FOLDER)

    @property
    def exists(self):
        return self.final_log is None

    @property
    def log(self):
        if not self.exists:
            return self.final_log
        file = self.path("/run/recorder.log")
        return file.read_text() if file.exists() else ""

    @property
    def is_recording(self):
        return self.exists and self.log.rfind("recording after") > self.log.rfind("stopped at")

    @property
    def is_taking_over(self):
        return self.exists and self.log.rfind("taking over") > self.log.rfind("recording after")

    @property
    def is_healthy(self):
        with suppress(subprocess.CalledProcessError):
            self.etcdctl("endpoint", "health")
            return True
        return False

    def close(self):
        if self.exists:
            self.final_log = self.log
            super().close()

    def succeed(self, script):
        result = self.run(script)
        assert result.code == 0, result.output
        return result.output

    def perform(self, operation):
        result = self.launch(operation, 55)
        assert result.code == 0, result.output
        return result.output

    def stop_recorder(self):
        self.succeed("systemctl stop wdrip-recorder; echo 'stopped at a kill' >>/run/recorder.log")

    def start_recorder(self):
        self.succeed("systemctl start wdrip-recorder")

    def list_recorder_processes(self, pattern="."):
        """Return the ids of the recorder's processes whose command matches, the service's own first."""
        pid_file = self.path("/run/units/recorder.pid")
        if not pid_file.exists():
            return []
        command = ["pgrep", "--pgroup", pid_file.read_text().strip(), "--full", pattern]
        found = map(int, subprocess.run(command, capture_output=True, check=False).stdout.split())
        return sorted(found, key=lambda pid: pid != int(command[2]))

    def list_spool(self):
        return [file.name.rpartition("+")[2] for file in self.path(f"{RECORDER_STATE}/spool").glob("*")]

    def cut_off(self, *, cut=True):
        """Make the recorder's uploads fail, or work again."""
        self.succeed("touch /run/cut-off" if cut else "rm -f /run/cut-off")

    def set_clock_error(self, seconds):
        self.path("/run/clock-error").write_text(str(seconds))

    def reboot_recorder(self):
        """Restart the recorder as after a boot, when it knows only the machine's own clock."""
        self.stop_recorder()
        self.succeed(f"rm -f {RECORDER_STATE}/clock-compared")
        self.start_recorder()

    def stop_etcd(self):
        self.succeed(f"systemctl stop etcd; flock {DATA}/member/snap/db true")

    def restart_etcd(self, *, alone=False):
        """Start the member. alone: with `--force-new-cluster`."""
        setting = "echo ETCD_FORCE_NEW_CLUSTER=true >>/etc/etcd/etcd.env" if alone else ":"
        self.succeed(f"{setting}; systemctl start etcd; sed -i /FORCE_NEW/d /etc/etcd/etcd.env")

    def save_disk(self):
        """Copy etcd's data and the recorder's files as a disk snapshot would."""
        self.succeed(f"""set -e
            rm -rf /run/saved; mkdir -p /run/saved {RECORDER_STATE}
            pid=$(cat /run/units/etcd.pid); kill -STOP $pid; trap 'kill -CONT $pid' EXIT
            cp -a --sparse=always {DATA} /run/saved/etcd
            cp -a {RECORDER_STATE} /run/saved/recorder 2>/dev/null || true""")

    def roll_back_disk(self, *, with_recorder):
        self.succeed(f"rm -r {DATA} && mv /run/saved/etcd {DATA}")
        if with_recorder:
            self.stop_recorder()
            self.succeed(f"rm -r {RECORDER_STATE} && mv /run/saved/recorder {RECORDER_STATE}")
            self.reboot_recorder()


def is_stopped(pid):
    with suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].startswith("T")
    return False


def send(number: signal.Signals, processes):
    for pid in processes:
        with suppress(ProcessLookupError):
            os.kill(pid, number)
