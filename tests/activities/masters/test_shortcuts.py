"""The steps that replace a master skip the commands whose result is fresh, and only those."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from temporalio.testing import ActivityEnvironment

from tests.activities.step_helpers import REPORT, cloud, indexed, masters, outcomes, record, task
from wdrip import names
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.models.reconcile.stored_memory import StoredMemory
from wdrip.nodes.reports import read_report

__all__ = ["cloud", "record"]

JOINED = (StepKind.JOIN_ETCD, Outcome.DONE, 2)


def ago(minutes):
    return datetime.now(UTC) - timedelta(minutes=minutes)


def remember(cloud, record, **fields):
    stored = StoredMemory(cluster_uid=record.uid, version=1, at=ago(0), memory=Memory(**fields))
    cloud.oss.objects[names.memory_key(record.name)] = stored.model_dump_json().encode()


def sent(cloud):
    return [name for _, name, _ in cloud.machines.commands]


@pytest.mark.parametrize(
    ("step", "method"),
    [
        (StepKind.JOIN_ETCD, "join_etcd"),
        (StepKind.PROMOTE_MEMBER, "promote_member"),
        (StepKind.MOVE_LEADER, "move_leader"),
    ],
)
@pytest.mark.parametrize(
    ("minutes", "attempt", "queries"), [(0, 1, 0), (1, 1, 1), (-1, 1, 1), (0, 2, 1)], ids=str
)
def test_members_are_read_again_unless_the_pass_has_just_read_them(
    cloud, record, step, method, minutes, attempt, queries
):
    steps = masters(cloud, record)
    remember(cloud, record, last_members=read_report(REPORT), members_read=ago(minutes))
    environment = ActivityEnvironment()
    environment.info = replace(environment.info, attempt=attempt, scheduled_time=ago(0))
    result = environment.run(getattr(steps, method), task(record, step, instance_id="i-m2", to_member_id="1"))
    assert outcomes(result) == [("i-m2", Outcome.DONE)]
    assert sent(cloud).count("list-etcd-members") == queries


def test_a_removal_always_reads_the_members(cloud, run, record):
    steps = masters(cloud, record)
    remember(cloud, record, last_members=read_report(REPORT), members_read=ago(0))
    run(steps.remove_member, task(record, StepKind.REMOVE_MEMBER, instance_id="i-m1", zone_id="z"))
    assert sent(cloud)[0] == "list-etcd-members"


@pytest.mark.parametrize(
    ("history", "record_age", "sends_keys"),
    [
        pytest.param([JOINED], 60, False, id="just prepared"),
        pytest.param([], 60, True, id="never prepared"),
        pytest.param([JOINED], 1, True, id="changed record"),
        pytest.param([(StepKind.JOIN_ETCD, Outcome.DONE, 21)], 60, True, id="old certificate"),
        pytest.param([(StepKind.JOIN_ETCD, Outcome.FAILED, 2)], 60, True, id="failed preparation"),
        pytest.param([JOINED, (StepKind.REPLACE_SYSTEM_DISK, Outcome.DONE, 1)], 60, True, id="new disk"),
        pytest.param([JOINED, (StepKind.JOIN_CONTROL_PLANE, Outcome.FAILED, 1)], 60, True, id="failed join"),
    ],
)
def test_keys_are_sent_again_unless_the_master_has_just_got_them(
    cloud, run, record, history, record_age, sends_keys
):
    record = indexed(cloud, record.model_copy(update={"updated": ago(record_age)}))
    steps = masters(cloud, record)
    attempts = [
        Attempt(subject="i-m2", step=step, outcome=outcome, started=ago(minutes), finished=ago(minutes))
        for step, outcome, minutes in history
    ]
    remember(cloud, record, attempts=attempts)
    result = run(steps.join_control_plane, task(record, StepKind.JOIN_CONTROL_PLANE, instance_ids=("i-m2",)))
    assert outcomes(result) == [("i-m2", Outcome.DONE)]
    assert ("receive-secrets" in sent(cloud)) == ("install-package" in sent(cloud)) == sends_keys
