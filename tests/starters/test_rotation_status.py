"""What the status and the notifications say about a rotation of the CAs and keys."""

from datetime import timedelta

import pytest

from starters.client.status_models import ClusterHealth
from starters.view.status import format_tree
from tests.starters.statuses import NOW, facts, observed, record, status_of
from tests.world.cluster import SimulatedCluster
from wdrip.models.api.conditions import Reason
from wdrip.models.change_state.change import REWRITE_SECRETS, UPDATE_CREDENTIALS, Change, ChangePhase
from wdrip.models.change_state.rotation import Rotation, RotationPhase, Trust
from wdrip.models.events.alerts import Alerts
from wdrip.models.observation.cluster import NodeState
from wdrip.models.reconcile.decision import Settled
from wdrip.models.reconcile.dependents import Dependents, NameList
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.events.messages import describe_event
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.reconcile.findings import Plan
from wdrip.planning.reconcile.verdict import list_problems
from wdrip.planning.rotation.dependents import rotation_blockers, update_dependents

TRUST = Trust(serial=2, issuer=2, other=1)
UPDATE = UPDATE_CREDENTIALS.model_copy(update={"trust": TRUST})


def rotated(phase=RotationPhase.WAITING, settled=NOW, **fields):
    return record(
        rotation=Rotation(phase=phase, since=NOW, old=1, new=2, trust=TRUST, settled=settled), **fields
    )


def change(stage, phase=ChangePhase.RUNNING) -> Change:
    return Change(id="a", summary="a change", started=NOW, stages=[stage], phase=phase)


@pytest.fixture
def world() -> SimulatedCluster:
    cluster = SimulatedCluster()
    cluster.stop_clock(NOW)
    cluster.start_masters(1)
    cluster.start_workers("blue", 3)
    for node in cluster.nodes.values():
        node.credentials = "2"
    return cluster


def plane_of(world, cluster, memory=None, **changes) -> ControlPlane:
    observation = world.observed(cluster, Memory()).observation.model_copy(update=changes)
    return ControlPlane(observation, memory or Memory(), cluster.config, cluster)


def problems(world, cluster, days=0):
    plane = plane_of(world, cluster, at=NOW + timedelta(days=days))
    return list_problems(plane, Plan(Settled(), Settled()), None)


def test_a_cluster_that_was_never_rotated_shows_nothing_new(world):
    plane = plane_of(world, record())
    assert (update_dependents(plane), rotation_blockers(plane)) == (None, [])
    assert "rotation" not in status_of(facts()).model_dump()


def test_a_waiting_rotation_is_healthy_and_lists_what_needs_the_old_credentials(world):
    behind = world.workers("blue")[0].node_name
    world.nodes[behind].credentials = "1"
    lists = {"pods": NameList.of(f"shop/{n}" for n in range(500)), "tokenSecrets": NameList(error="denied")}
    foreign = NodeState(name="edge", created=NOW), NodeState(name="later", created=NOW + timedelta(hours=1))
    nodes = (*plane_of(world, rotated()).observation.nodes, *foreign)
    plane = plane_of(world, rotated(), nodes=nodes, dependents=Dependents(serial=2, lists=lists, read=NOW))
    status = status_of(facts(record=rotated(), memory=observed(dependents=update_dependents(plane))))
    assert status.health is ClusterHealth.HEALTHY
    for expected in (f"credentials: {behind}\n", "manage: edge\n", "not known (denied)", "and 400 more"):
        assert expected in format_tree(status)


def test_the_lists_of_an_earlier_rotation_are_not_shown():
    earlier = Dependents(serial=1, lists={"pods": NameList.of([])}, read=NOW)
    status = status_of(facts(record=rotated(), memory=observed(dependents=earlier)))
    assert [one.count for one in status.rotation.dependents.values()] == [None] * 4


@pytest.mark.parametrize("phase", list(RotationPhase))
def test_workers_that_are_behind_are_named_in_every_phase(world, phase):
    off, paused, ready = workers = world.workers("blue")
    for host in workers:
        world.nodes[host.node_name].credentials = ""
    off.status, world.nodes[paused.node_name].paused = "Stopped", True
    for settled, named in ((None, (off, paused)), (NOW, (off, paused, ready))):
        warnings = rotation_blockers(plane_of(world, rotated(phase, settled)))
        assert all(
            host.id in one.message and not one.is_unhealthy for host, one in zip(named, warnings, strict=True)
        )
    blind = plane_of(world, rotated(phase), Memory(problems=warnings), nodes=None)
    assert rotation_blockers(blind) == warnings


def test_machines_are_unknown_while_the_nodes_cannot_be_read(world):
    assert update_dependents(plane_of(world, rotated(), nodes=None)).lists["machines"].count is None


@pytest.mark.parametrize(("language", "word"), [("en", "a week"), ("zh", "一周")])
def test_there_is_one_reminder_after_a_week(world, language, word):
    alerts = Alerts()
    early, (event,), later = (alerts.observe(problems(world, rotated(), days), (), NOW) for days in (6, 7, 8))
    assert (early, later) == ([], [])
    item = describe_event("c1", event, language, "")
    assert word in item.title
    assert "`wdrip certificates rotate c1 --complete`" in item.what


@pytest.mark.parametrize(
    ("phase", "last", "flag"),
    [
        (RotationPhase.STARTING, change(UPDATE, ChangePhase.STOPPED), ""),
        (RotationPhase.COMPLETING, change(REWRITE_SECRETS, ChangePhase.DONE), " --complete"),
        (RotationPhase.STOPPING, change(REWRITE_SECRETS), " --stop"),
        (RotationPhase.COMPLETED, change(UPDATE, ChangePhase.STOPPED), " --complete"),
    ],
)
def test_an_interrupted_rotation_is_announced_even_after_another_change(world, phase, last, flag):
    assert not problems(world, rotated(phase, change=change(UPDATE)))
    (problem,) = problems(world, rotated(phase, change=last))
    assert problem.reason == Reason.ROTATION_INTERRUPTED
    assert problem.message.endswith(f"`wdrip certificates rotate c1{flag}`")
    stored = facts(record=rotated(phase, change=last), memory=observed(problems=(problem,)))
    assert status_of(stored).reasons[0] == problem.message
