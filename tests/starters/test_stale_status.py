"""Stale observations are shown with their age, and never as healthy."""

import json
from datetime import UTC, datetime, timedelta

import pytest

from starters import get, status
from starters.client.cluster_status import Overview
from starters.client.health import Facts, build_status
from starters.client.management import ManagementState
from starters.client.status_models import ClusterHealth
from starters.view.status import tree
from starters.view.status_table import status_table
from tests.starters.statuses import MANAGED, cluster, facts, member, rendered  # noqa: F401
from tests.world.planes import marked, plane
from tests.world.planners import with_verdict
from wdrip import names
from wdrip.models.cluster.progress import Progress
from wdrip.models.cluster.record import Phase
from wdrip.models.observation.cluster import ClusterObservation, MachineState
from wdrip.models.reconcile.machine import KnownMachine
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.stored_memory import StoredMemory
from wdrip.planning.facts.symptoms import API_DOWN, refresh_memory, symptom

MINUTE = timedelta(minutes=1)


def shown(memory: Memory, at: datetime, management: ManagementState = MANAGED, **changes):
    found: Facts = facts(
        memory=memory,
        observed_at=at,
        backups=None,
        **changes,
    )
    return build_status(found, management, "local", datetime.now(UTC))


def healthy(at: datetime, instance: str = "i-1") -> Memory:
    master = KnownMachine(role=names.ROLE_MASTER, created=at - 60 * MINUTE, seen=at)
    return marked(
        Memory(last_members=(member(),), members_read=at, machines={instance: master}), joined=[instance]
    )


def after_the_masters_deletion(memory: Memory, at: datetime) -> Memory:
    machines: tuple[MachineState, ...] = ()
    lost = ClusterObservation(at=at, api=Health.UNKNOWN, machines=machines, nodes=None, members=None)
    return with_verdict(plane(lost, refresh_memory(memory, lost))).memory


def test_deleted_master_is_shown_as_gone():
    now = datetime.now(UTC)
    found = shown(after_the_masters_deletion(healthy(now - 7 * MINUTE), now - 2 * MINUTE), now - 2 * MINUTE)

    assert found.health is ClusterHealth.UNHEALTHY
    assert found.reasons[:2] == [
        "the API server has been down for 2 min",
        "the machine of master i-1 is gone",
    ]
    (master,) = found.masters
    assert (master.health, master.last_health, master.machine) == (Health.UNKNOWN, Health.HEALTHY, "gone")
    assert (found.members_remembered, found.members_seen) == (True, now - 7 * MINUTE)
    text = rendered(tree(found), 200)
    assert "masters: 0 of 1; etcd's members were last observed 7 min ago" in text
    assert "✗ 192.168.0.1.i-1, cn-hangzhou-k, its machine is gone, was leader a1, health unknown" in text
    assert "node pools: desired sizes were last observed 2 min ago" in text
    assert ("✓" in text, ", healthy" in text) == (False, False)
    row = status_table(Overview([found], {}, {}), "table").splitlines()[1]
    assert " 0/1? " in row
    assert row.endswith("?: etcd's members were last observed 7 min ago")


@pytest.mark.parametrize(
    ("minutes", "management", "progress"),
    [
        (3, ManagementState(False, detail="no worker polls for tasks"), None),
        (3, ManagementState(None, detail="Temporal does not answer"), None),
        (
            3,
            MANAGED,
            Progress(phase=Phase.RUNNING, condition="NotSeen", waiting_for="it could not be observed"),
        ),
        (3, MANAGED, Progress(phase=Phase.RECOVERING)),
        (45, MANAGED, Progress(phase=Phase.RUNNING)),
    ],
)
def test_everything_is_stale_while_nothing_observes_the_cluster(minutes, management, progress):
    at = datetime.now(UTC) - minutes * MINUTE
    found = shown(healthy(at), at, management, progress=progress, objects=None)
    assert found.health is not ClusterHealth.HEALTHY
    assert (found.stale, found.masters[0].health) == (True, Health.UNKNOWN)
    assert f"etcd's members were last observed {minutes} min ago" in rendered(tree(found), 200)


@pytest.mark.parametrize(
    ("read", "symptoms", "health"),
    [
        # API servers confirm the members for an hour.
        (50, (), Health.HEALTHY),
        (70, (), Health.UNKNOWN),
        (0, (API_DOWN,), Health.HEALTHY),
        (1, (API_DOWN,), Health.UNKNOWN),
    ],
)
def test_members_are_current_if_the_last_pass_read_or_confirmed_them(read, symptoms, health):
    at = datetime.now(UTC)
    first_seen = {symptom(item): at for item in symptoms}
    memory = healthy(at - read * MINUTE).model_copy(update={"first_seen": first_seen})
    assert shown(memory, at).masters[0].health is health


def test_outage_before_a_recovery_is_not_reported_after_it():
    at = datetime.now(UTC) - 2 * MINUTE
    found = shown(after_the_masters_deletion(healthy(at - MINUTE, "i-old"), at), at)
    assert (found.api_server_down_since, found.stale) == (None, True)
    assert found.health is not ClusterHealth.UNHEALTHY


def test_memory_is_stored_when_members_can_no_longer_be_read_and_when_they_can_again():
    at = datetime.now(UTC)
    read = healthy(at).model_copy(update={"first_seen": {symptom(API_DOWN): at}})
    assert StoredMemory(cluster_uid="u1", version=1, at=at, memory=read).is_due(read, at + MINUTE)
    unread = StoredMemory(cluster_uid="u1", version=2, at=at + MINUTE, memory=read)
    assert not unread.is_due(read, at + 2 * MINUTE)
    assert unread.is_due(read.model_copy(update={"members_read": at + 2 * MINUTE}), at + 2 * MINUTE)


def test_every_command_marks_the_members_of_a_dead_cluster(cluster, user, capsys):  # noqa: F811
    record, now = user.world.index[cluster], datetime.now(UTC)
    memory = after_the_masters_deletion(healthy(now - 7 * MINUTE, record.machines[0].instance_id), now)
    stored = StoredMemory(cluster_uid=record.uid, version=2, at=now, memory=memory)
    user.bucket.put(names.memory_key(cluster), stored.model_dump_json().encode())

    assert status.main([cluster, "-o", "json"]) == 1
    found = json.loads(capsys.readouterr().out)
    assert (found["membersRemembered"], found["masters"][0]["machine"]) == (True, "gone")

    assert get.main(["etcd", cluster]) == 0
    output = capsys.readouterr()
    assert output.out.splitlines()[1].split()[2] == "unknown"
    assert "warning: the members were last observed 7 min ago" in output.err
    assert get.main(["etcd", cluster, "-o", "json"]) == 0
    (item,) = json.loads(capsys.readouterr().out)["items"]
    assert (item["health"], item["lastHealth"], item["remembered"]) == ("unknown", "healthy", True)

    assert get.main([cluster, "-o", "json"]) == 0
    output = capsys.readouterr()
    assert json.loads(output.out)["apiServerDownSince"] == now.isoformat()
    assert f"warning: the API server of {cluster} has been down since" in output.err
