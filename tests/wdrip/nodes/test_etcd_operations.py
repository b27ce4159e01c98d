"""The membership operations, with a scripted etcdctl that records its calls."""

from importlib.resources import files

import pytest

from tests.wdrip.nodes.sandbox import Result, Sandbox
from wdrip.nodes import etcd_operations
from wdrip.nodes.launcher import ExitCode

FIRST = "c3ef4c84e94466d, started, n1, https://192.168.0.77:2380, https://192.168.0.77:2379, false"
LEARNER = "f8e37c629f168165, started, n2, https://192.168.0.78:2380, https://192.168.0.78:2379, true"
UNSTARTED = "f8e37c629f168165, unstarted, , https://192.168.0.78:2380, , true"
ENDPOINTS = ["https://192.168.0.77:2379"]

# The flags before the command are the same for all; those after `endpoint status` do not matter here.
_ETCDCTL = """#!/bin/bash
while [[ $1 == --* ]]; do [[ $1 == --*=* ]] || shift; shift; done
echo "$1 $2" >>/run/etcdctl.calls
case "$1 $2" in
    "member list") cat /run/members ;;
    "endpoint health") ;;
    "endpoint status") [[ -e /run/answers ]] && cat /run/answers ;;
    *) echo "etcdserver: refused" >&2; exit 1 ;;
esac
"""


# The launcher's own short naps stay.
_SHORT_SLEEP = "#!/bin/bash\n[[ $1 == 0.* ]] && exec /bin/sleep $1; exit 0\n"


def etcd_with(sandbox: Sandbox, *members: str) -> None:
    """These members are listed; every change is refused, and no member tells its status."""
    sandbox.program("etcdctl", _ETCDCTL)
    sandbox.path("/run/members").write_text("".join(f"{member}\n" for member in members))


def calls(sandbox: Sandbox) -> set[str]:
    return set(sandbox.path("/run/etcdctl.calls").read_text().splitlines())


def test_a_learner_that_has_died_is_not_promoted(sandbox: Sandbox) -> None:
    etcd_with(sandbox, FIRST, LEARNER)
    result = sandbox.launch(etcd_operations.promote_etcd_member("f8e37c629f168165", deadline_seconds=1))
    assert result.code == ExitCode.NOT_IN_TIME
    assert "https://192.168.0.78:2379 does not answer" in result.output
    assert "member promote" not in calls(sandbox)


def test_a_voter_needs_no_promotion(sandbox: Sandbox) -> None:
    etcd_with(sandbox, FIRST)
    assert sandbox.launch(etcd_operations.promote_etcd_member("c3ef4c84e94466d")).code == 0
    assert "member promote" not in calls(sandbox)


def test_a_member_that_is_not_there_cannot_be_promoted(sandbox: Sandbox) -> None:
    etcd_with(sandbox, FIRST)
    assert sandbox.launch(etcd_operations.promote_etcd_member("f8")).code == ExitCode.NO_SUCH_MEMBER


@pytest.mark.parametrize(
    "columns",
    [
        "3.4.23, 20 kB, true, false, 2, 8, 8, ",
        "3.7.4, 3.7.0, 20 kB, 16 kB, 20%, 8.6 GB, true, false, 2, 8, 8, , , false",
    ],
    ids=["3.4", "3.7"],
)
def test_leader_is_found_in_every_status_format(sandbox: Sandbox, columns: str) -> None:
    etcd_with(sandbox, FIRST)
    sandbox.path("/run/answers").write_text(f"https://192.168.0.77:2379, c3ef4c84e94466d, {columns}\n")
    result = sandbox.launch(etcd_operations.move_etcd_leader("c3ef4c84e94466d", deadline_seconds=2))
    assert (result.code, "c3ef4c84e94466d leads" in result.output) == (0, True), result.output
    assert "move-leader c3ef4c84e94466d" not in calls(sandbox)


def joining(sandbox: Sandbox) -> Result:
    operation = etcd_operations.start_joining_etcd("n2", "192.168.0.78", "uid", "f8e37c629f168165", ENDPOINTS)
    return sandbox.launch(operation)


def test_a_member_that_lost_its_data_does_not_start_again(sandbox: Sandbox) -> None:
    etcd_with(sandbox, FIRST, LEARNER)
    result = joining(sandbox)
    assert result.code == ExitCode.MEMBER_DATA_LOST
    assert not sandbox.path("/etc/etcd/etcd.env").exists()


def test_data_of_an_earlier_membership_are_removed(sandbox: Sandbox) -> None:
    etcd_with(sandbox, FIRST, UNSTARTED)
    sandbox.path("/run/answers").touch()
    old = sandbox.path("/var/lib/etcd/member-data/member")
    old.mkdir(parents=True)
    sandbox.path("/var/lib/etcd/member-id").write_text("0123456789abcdef\n")
    result = joining(sandbox)
    assert result.code == 0, result.output
    assert not old.exists()
    assert sandbox.path("/var/lib/etcd/member-id").read_text() == "f8e37c629f168165\n"
    environment = sandbox.path("/etc/etcd/etcd.env").read_text()
    cluster = "n1=https://192.168.0.77:2380,n2=https://192.168.0.78:2380"
    assert f"ETCD_INITIAL_CLUSTER={cluster}\n" in environment
    assert "ETCD_INITIAL_CLUSTER_STATE=existing\n" in environment


def test_another_machines_address_is_not_taken(sandbox: Sandbox) -> None:
    etcd_with(sandbox, FIRST, LEARNER)
    result = sandbox.launch(etcd_operations.add_etcd_learner("n3", "192.168.0.78"))
    assert result.code == ExitCode.NO_SUCH_MEMBER
    assert "member n2" in result.output


@pytest.mark.parametrize("line", [LEARNER, UNSTARTED])
def test_a_learner_that_is_there_is_reported_again(sandbox: Sandbox, line: str) -> None:
    etcd_with(sandbox, FIRST, line)
    result = sandbox.launch(etcd_operations.add_etcd_learner("n2", "192.168.0.78"))
    assert result.code == 0, result.output
    assert etcd_operations.parse_added_member(result.output) == "f8e37c629f168165"


def test_refused_add_is_reported_with_etcds_error(sandbox: Sandbox) -> None:
    etcd_with(sandbox, FIRST)
    result = sandbox.launch(etcd_operations.add_etcd_learner("n2", "192.168.0.78"))
    assert result.code == 1
    assert "added: etcdserver: refused" in result.output


def test_removing_a_missing_member_succeeds(sandbox: Sandbox) -> None:
    etcd_with(sandbox, FIRST)
    assert sandbox.launch(etcd_operations.remove_etcd_member("f8e37c629f168165")).code == 0
    assert "member remove" not in calls(sandbox)


def test_unreadable_member_list_is_an_error_not_an_absence(sandbox: Sandbox) -> None:
    sandbox.program("etcdctl", "#!/bin/bash\nexit 1\n")
    sandbox.program("sleep", _SHORT_SLEEP)
    result = sandbox.launch(etcd_operations.remove_etcd_member("f8e37c629f168165"))
    assert result.code == ExitCode.NOT_IN_TIME


def test_refused_removal_is_reported_with_etcds_error(sandbox: Sandbox) -> None:
    etcd_with(sandbox, FIRST, LEARNER)
    result = sandbox.launch(etcd_operations.remove_etcd_member("f8e37c629f168165"))
    assert result.code == 1
    assert "removed: etcdserver: refused" in result.output


def test_a_learner_cannot_lead(sandbox: Sandbox) -> None:
    etcd_with(sandbox, FIRST, LEARNER)
    result = sandbox.launch(etcd_operations.move_etcd_leader("f8e37c629f168165"))
    assert result.code == ExitCode.NO_SUCH_MEMBER


def test_members_that_cannot_be_read_are_reported_as_such(sandbox: Sandbox) -> None:
    sandbox.program("etcdctl", "#!/bin/bash\nexit 1\n")
    result = sandbox.launch(etcd_operations.list_etcd_members(ENDPOINTS))
    assert result.code == 0
    assert '{"members": null, "endpoints": []}' in result.output


def test_presence_of_etcd_data_is_reported(sandbox: Sandbox) -> None:
    def gone() -> bool:
        return etcd_operations.data_is_gone(sandbox.launch(etcd_operations.check_etcd_data()).output)

    assert gone()
    log = sandbox.path("/var/lib/etcd/member-data/member/wal/0000000000000000-0000000000000000.wal")
    log.parent.mkdir(parents=True)
    assert gone()
    log.touch()
    assert not gone()


def test_the_unit_starts_no_member_that_has_run_and_lost_its_data(sandbox: Sandbox) -> None:
    """The first member of a cluster would come up as an empty cluster of its own."""
    unit = (files("wdrip.nodes") / "units" / "etcd.service").read_text(encoding="utf-8")
    before = next(line for line in unit.splitlines() if line.startswith("ExecStartPre="))
    after = next(line for line in unit.splitlines() if line.startswith("ExecStartPost="))

    def starts() -> bool:
        return sandbox.run(before.removeprefix("ExecStartPre=")).code == 0

    assert starts()
    sandbox.path("/etc/etcd").mkdir()
    assert sandbox.run(after.removeprefix("ExecStartPost=")).code == 0
    assert not starts()
    log = sandbox.path("/var/lib/etcd/member-data/member/wal/0000000000000000-0000000000000000.wal")
    log.parent.mkdir(parents=True)
    log.touch()
    assert starts()


@pytest.mark.parametrize(
    ("line", "journal", "restarts"),
    [
        (LEARNER, "applied snapshot", True),
        (LEARNER, "applying snapshot", False),
        (LEARNER.replace("true", "false"), "applied snapshot", False),
    ],
    ids=["stalled", "catching up", "voter"],
)
def test_only_a_learner_that_has_its_snapshot_and_does_not_serve_is_restarted(
    sandbox, line, journal, restarts
):
    etcd_with(sandbox, FIRST, UNSTARTED)
    sandbox.path("/run/answers").touch()
    sandbox.program("sleep", "#!/bin/bash\nexec /bin/sleep 0.01\n")
    sandbox.program("journalctl", f"""#!/bin/bash\necho '{{"msg":"{journal}"}}'\n""")
    starting = f"""
echo "$1" >>/run/calls
[[ $1 != start ]] || echo '{line}' >/run/members
[[ $1 != is-active ]] || (($(grep -c is-active /run/calls) > 5)) || echo activating
"""
    systemctl = sandbox.path("/usr/local/sbin/systemctl").read_text()
    sandbox.program("systemctl", systemctl.replace("\n", starting, 1))
    assert joining(sandbox).code == 0
    assert sandbox.path("/run/calls").read_text().count("restart") == restarts


def test_an_add_is_repeated_while_etcd_does_not_count_its_newest_member_as_healthy(sandbox):
    etcd_with(sandbox, FIRST)
    add = f""""member add")
        [[ -e /run/refused ]] || {{ echo "etcdserver: unhealthy cluster" | tee /run/refused; exit 1; }}
        echo '{UNSTARTED}' >>/run/members ;;
    *)"""
    sandbox.program("etcdctl", _ETCDCTL.replace("*)", add))
    assert sandbox.launch(etcd_operations.add_etcd_learner("n2", "192.168.0.78")).code == 0
