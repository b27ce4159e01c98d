"""Masters go from one to three to five to three to one, while a client writes continuously.

The step from one to three is the fixture's.
"""

import json
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise

import pytest

from tests.e2e.live_cluster import JOINED_SECONDS, NAME, LiveCluster, answered
from tests.e2e.writer import Writer

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1500)]

_MOVE_LEADERS = """
members=($(etcdctl member list | cut -d, -f1))
for move in {0..39}; do
    etcdctl move-leader "${members[move % 3]}" || true
    sleep 0.2
done
"""

LEAVES_SECONDS = 150.0
"""For a master on its way out, on a busy host; 15 s on an idle one."""

ELECTION_SECONDS = 6.0
"""etcd elects within two of its election time-outs of 1 s; the rest is what a client that gives a try 2 s
needs to notice, on a busy host."""


def test_growing_from_one_to_three_loses_no_write(shared: LiveCluster) -> None:
    assert shared.growth.acknowledged > 100
    assert shared.growth.lost() == []


def test_scaling_between_three_and_five_masters_does_not_pause_writes(shared: LiveCluster) -> None:
    """On the way the number is changed in the middle, and every number that is warned about is seen."""
    shared.await_masters(3, JOINED_SECONDS)
    with Writer(shared.kubeconfig) as writer:
        shared.edit("s/replicas: 3/replicas: 8/", "masterset")
        _await_warning(shared, "ManyMasters")
        shared.stack.wdrip("scale", "--name", NAME, "--target-count", "5")
        shared.await_masters(5, 2 * JOINED_SECONDS)
        assert "masterset scaled" in shared.kubectl("scale", "masterset", "masterset", "--replicas", "4")
        _await_warning(shared, "EvenMasters")
        shared.kubectl("scale", "masterset", "masterset", "--replicas", "3")
        shared.await_masters(3, 2 * LEAVES_SECONDS)
    assert writer.acknowledged > 100
    assert writer.lost() == []
    assert writer.longest_silence() < ELECTION_SECONDS


def test_a_backup_taken_while_leaders_change_restores(shared: LiveCluster) -> None:
    with ThreadPoolExecutor(1) as beside:
        moves = beside.submit(shared.with_etcdctl, _MOVE_LEADERS)
        table = shared.stack.wdrip("backup", "-n", NAME).out
        assert not moves.done()
        assert moves.result().count("Leadership transferred") > 10
    date = table.splitlines()[1].split()[2]
    assert date in shared.stack.wdrip("backup", "verify", "-n", NAME, "--backup", date).err


def test_shrinking_to_one_loses_no_write(shared: LiveCluster) -> None:
    with Writer(shared.kubeconfig) as writer:
        shared.edit("s/replicas: 3/replicas: 1/", "-n", "kube-system", "masterset")
        shared.await_masters(1, 2 * LEAVES_SECONDS)
    assert writer.acknowledged > 50
    assert writer.lost() == []


@pytest.mark.parametrize("replicas", [0, -1])
def test_less_than_one_master_is_refused(shared: LiveCluster, replicas: int) -> None:
    patch = json.dumps({"spec": {"replicas": replicas}})
    printed = shared.refusal("patch", "masterset", "masterset", "--type", "merge", "-p", patch)
    assert "spec.replicas" in printed
    assert "equal to 1" in printed


def test_a_master_set_of_another_name_is_refused(shared: LiveCluster) -> None:
    other = """
apiVersion: alibabacloud.com/v1
kind: MasterSet
metadata: {name: second}
spec: {replicas: 3}
"""
    printed = shared.refusal("apply", "-f", "-", stdin=other)
    assert "metadata.name" in printed
    assert "masterset" in printed


def test_steps_are_listed_as_operations_and_events(shared: LiveCluster) -> None:
    table = shared.stack.wdrip("get", "-r", "operations", "-n", NAME).out
    assert table.splitlines()[0].split() == ["TIME", "SECONDS", "OPERATION", "SUBJECT", "OUTCOME", "WHY"]
    assert "CompareData" in table
    done = shared.operations()
    # A backup comes before every change to the membership.
    changes = [item["what"] for item in done if item["what"] in ("BackUp", "RemoveMember")]
    assert "RemoveMember" in changes
    assert all(earlier == "BackUp" for earlier, later in pairwise(changes) if later == "RemoveMember")
    assert all(item["why"] for item in done)
    events = shared.kubectl("get", "events", "--field-selector", "involvedObject.kind=MasterSet")
    assert "RemoveMember" in events
    assert "RemoveMember" in shared.kubectl("describe", "masterset", "masterset")


def _await_warning(shared: LiveCluster, reason: str) -> None:
    """Wait until the status accepts the number with this warning."""

    def warned() -> bool:
        found = shared.condition("Accepted")
        return (found.get("status"), found.get("reason")) == ("True", reason)

    shared.stack.until(answered(warned), 120, f"the warning {reason}")
