"""`wdrip watch` and --wait follow operations until nothing is left to do."""

import threading
from datetime import UTC, datetime

import pytest

from activities.reconcile.context import Access
from activities.reconcile.reconcile import reconcile
from activities.reconcile.tasks import Pass, PassTask
from starters import backup, scale, watch
from starters.view.follow import is_over
from tests.starters.conftest import User
from tests.world.world import Fault
from wdrip.models.cluster.progress import Progress, Step, StepStatus
from wdrip.models.cluster.record import Phase

Output = pytest.CaptureFixture[str]

_SECONDS = 60
NOW = datetime(2026, 1, 2, tzinfo=UTC)


def test_watch_waits_for_a_pass_that_is_still_running(
    cluster: str, user: User, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As after `kubectl scale masterset`: a pass over real machines takes seconds."""
    started, watched = threading.Event(), threading.Event()

    def slowly(access: Access, task: PassTask) -> Pass:
        started.set()
        assert watched.wait(_SECONDS)
        return reconcile(access, task)

    def check(progress: Progress) -> bool:
        watched.set()
        return is_over(progress)

    assert scale.main([cluster, "--target-count", "1", "--wait"]) == 0
    monkeypatch.setattr("tests.world.reconcile_activities.reconcile", slowly)
    user.world.cluster.scale(2)
    assert started.wait(_SECONDS)
    monkeypatch.setattr("starters.view.follow.is_over", check)
    assert watch.main([cluster]) == 0
    assert user.world.cluster.voting() == 2


def test_scale_wait_returns_when_the_masters_have_joined(cluster: str, user: User) -> None:
    assert scale.main([cluster, "--target-count", "2", "--wait"]) == 0
    assert user.world.cluster.voting() == 2


def test_backup_no_wait_returns_immediately(cluster: str, user: User, capsys: Output) -> None:
    user.world.fail("take_backup", Fault.HANGS)
    assert backup.main([cluster, "--no-wait"]) == 0
    assert user.world.await_call("take_backup", _SECONDS)
    assert f"wdrip get -r backup {cluster}" in capsys.readouterr().err


def test_follow_continues_when_nothing_is_left_to_do(cluster: str, monkeypatch: pytest.MonkeyPatch) -> None:
    ends = 0

    def counted(progress: Progress) -> bool:
        nonlocal ends
        ends += is_over(progress)
        if ends == 3:
            raise KeyboardInterrupt
        return is_over(progress)

    monkeypatch.setattr("starters.view.follow.is_over", counted)
    assert watch.main([cluster, "--follow"]) == 130


def _progress(**changes: object) -> Progress:
    return Progress(operation="keep", phase=Phase.RUNNING).model_copy(update=changes)


@pytest.mark.parametrize(
    ("progress", "over"),
    [
        (_progress(operation="create", phase=Phase.CREATING), False),
        (_progress(operation="create"), True),
        (_progress(operation="recover", phase=Phase.RECOVERING), False),
        (_progress(operation="recover"), True),
        (_progress(operation="delete", phase=Phase.DELETING), False),
        (_progress(operation="delete", phase=Phase.DELETED), True),
        (_progress(operation="delete", phase=Phase.FAILED), False),
        (_progress(), False),
        (_progress(waiting_for="a machine to boot"), False),
        (_progress(settled=NOW), True),
        (_progress(settled=NOW, steps=[Step(name="s", title="s", status=StepStatus.RUNNING)]), False),
        (_progress(condition="ApprovalNeeded", waiting_for="approval"), True),
        (_progress(condition="ApprovalNeeded", waiting_for="approval", waiting_until=NOW), False),
        (_progress(condition="QuorumLost", waiting_for="an offer"), False),
        (_progress(condition="Refused", waiting_for="spec.infra: no such size"), True),
        (_progress(condition="StrayMachines", waiting_for="a NodePool"), True),
        (_progress(condition="ApiUnreachable", waiting_for="the API server"), False),
    ],
)
def test_watch_ends_only_when_settled_or_waiting_for_the_user(progress: Progress, over: bool) -> None:
    assert is_over(progress) is over
