"""How `wdrip watch`, `wdrip status` and the Web UI show a change."""

import json
from datetime import timedelta
from io import StringIO

from starters.client.status_models import ClusterHealth
from starters.view.follow import Documents, is_over
from starters.view.progress import Row, changed_lines, find_earlier_rows, step_rows
from starters.view.status import format_tree
from tests.starters.statuses import NOW, facts, machine, observed, record, status_of
from tests.wdrip.planning.change.clusters import V37, cluster
from wdrip.models.api.conditions import Reason
from wdrip.models.change.transitions import begin_change
from wdrip.models.change_state.change import Change, ChangePhase, ChangeStage, StageKind
from wdrip.models.change_state.template import Template
from wdrip.models.cluster.digests import master_digest
from wdrip.models.cluster.progress import ChangeProgress, Progress, Step, StepStatus
from wdrip.models.cluster.record import Phase
from workflows.common.progress import ProgressTracker, render_details

STAGES = [
    ChangeStage(kind=StageKind.BACK_UP, title="Take a backup", finished=NOW + timedelta(seconds=7)),
    ChangeStage(kind=StageKind.ROLL_MASTERS, title="Replace the masters"),
    ChangeStage(kind=StageKind.ROLL_POOLS, title="Replace the worker nodes"),
]
RUNNING = Change(id="a", summary="Change sans", started=NOW, stages=STAGES, index=1)
STOPPED = RUNNING.model_copy(update={"phase": ChangePhase.STOPPED, "message": "no stock", "ended": NOW})


def progress_of(change: Change, **fields: object) -> Progress:
    return Progress(operation="keep", phase=Phase.RUNNING, change=ChangeProgress.of(change), **fields)


def test_watch_ends_only_with_the_change_or_its_pause():
    assert not is_over(progress_of(RUNNING, settled=NOW))
    assert is_over(progress_of(RUNNING, condition=Reason.PAUSED))
    assert is_over(progress_of(STOPPED, settled=NOW))


def test_watch_prints_each_stage():
    progress, stream = progress_of(RUNNING), StringIO()
    (done,) = changed_lines([], step_rows(progress), NOW + timedelta(seconds=10))
    assert "(Take a backup) [Done, 1/3]" in done and done.endswith(" 7s")
    Documents("c1", stream).show(progress, step_rows(progress))
    document = json.loads(stream.getvalue())
    assert [stage["status"] for stage in document["change"]["stages"]] == ["Done", "Running", "Pending"]
    assert document["resources"] == document["steps"] == []


def test_status_shows_the_stages_without_temporal_and_a_stop_for_as_long_as_it_is_the_last_change():
    running = status_of(facts(record=record(change=RUNNING), progress=None))
    assert (running.health, running.reasons) == (ClusterHealth.PROGRESSING, ["Change sans, stage 2 of 3"])
    assert "… Replace the masters" in format_tree(running)
    stopped = status_of(facts(record=record(change=STOPPED)))
    assert stopped.health is ClusterHealth.HEALTHY
    assert "change: Change sans, stopped: no stock" in format_tree(stopped)


def test_status_names_the_version_of_each_master_during_an_upgrade():
    upgrading = begin_change(cluster(), RUNNING, Template(software=V37))
    upgrading.machines = [machine("i-1", "192.168.0.1"), machine("i-3", "192.168.0.3")]
    old = observed().machines["i-1"]
    memory = observed(machines={"i-1": old, "i-3": old.model_copy(update={"spec": master_digest(upgrading)})})
    status = status_of(facts(record=upgrading, memory=memory))
    assert [(master.version, master.outdated) for master in status.masters] == [
        ("v1.36.8", True),
        ("v1.37.3", False),
    ]
    assert "masters: 2 of 1, 1 up to date" in format_tree(status)
    assert not any("scaling" in reason for reason in status.reasons)


def test_progress_has_no_change_that_is_long_over():
    assert ChangeProgress.recent(STOPPED, NOW + timedelta(minutes=1)) is not None
    assert ChangeProgress.recent(STOPPED, NOW + timedelta(hours=1)) is None


def test_web_ui_lists_the_stages():
    details = render_details(ProgressTracker(Progress(), lambda: None), change=ChangeProgress.of(RUNNING))
    assert details.splitlines() == [
        "Change: Change sans, stage 2 of 3",
        "",
        "- ✓ Take a backup (7.0 s)",
        "- ▶ Replace the masters",
        "- · Replace the worker nodes",
    ]


def test_an_upgrade_prints_nothing_of_the_create_and_each_stage_once():
    def done(title, seconds):
        at = NOW + timedelta(seconds=seconds)
        return Step(name=title, title=title, status=StepStatus.DONE, started=at, finished=at)

    steps = [done("Start etcd", -60), done("Take a backup", 6), done("Promote i-2", 9)]
    progress, vpc = progress_of(RUNNING, steps=steps), Row("VPC", "vpc", "CREATE_COMPLETE", "done")
    rows = [vpc, *step_rows(progress)]
    own = [row for row in rows if row not in find_earlier_rows(progress, rows, change=True)]
    printed = [line.split("】")[1].split(" [")[0] for line in changed_lines([], own, NOW)]
    assert printed == ["(Take a backup)", "(Promote i-2)"]
    idle = Progress(operation="keep", phase=Phase.RUNNING, steps=steps)
    rows = [vpc, *step_rows(idle)]
    assert find_earlier_rows(idle, rows) == set()
    assert find_earlier_rows(idle, rows, scale=True) == set(rows)
    assert find_earlier_rows(Progress(phase=Phase.DELETING), rows) == {vpc}
