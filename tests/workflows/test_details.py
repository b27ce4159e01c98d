"""The current details that the Web UI shows."""

from datetime import UTC, datetime, timedelta

import pytest

from wdrip.models.cluster.progress import Progress
from wdrip.models.reconcile.decision import Act, Target
from wdrip.models.reconcile.step_kind import StepKind
from workflows.cluster.managed import describe_requester
from workflows.cluster.steps import STEP_SPECS, describe_step
from workflows.common.progress import ProgressTracker, render_details, to_headline
from workflows.create import steps
from workflows.delete import teardown
from workflows.recovery.stages import BACK_UP_RESULT, RETIRE_OLD_MACHINES, STAGE_SPECS

NOW = datetime(2026, 1, 1, 18, 49, 49, tzinfo=UTC)
STATUS = "Cluster c1: Running"


@pytest.fixture
def tracker(monkeypatch):
    monkeypatch.setattr("temporalio.workflow.now", lambda: NOW)
    return ProgressTracker(Progress(), lambda: None)


async def test_running_step_has_a_headline_and_lines_for_why_started_and_deadline(tracker):
    act = Act(step=StepKind.PROMOTE_MEMBER, target=Target(instance_id="i-1"), reason="i-1 has caught up")
    async with tracker.step(describe_step(act, None, "a")):
        details = render_details(tracker, STATUS, ["BackupTooOld: 7 missed"])
    assert details.splitlines() == [
        "**Promoting i-1 to a voting etcd member**",
        "",
        "- *Why:* i-1 has caught up",
        "- *Started:* 18:49:49 UTC",
        "- *Deadline:* 18:59:49 UTC; "
        "then the step counts as failed, and the next pass decides what to do instead",
        "",
        STATUS,
        "",
        "Warning: BackupTooOld: 7 missed",
        "",
        "- ▶ Promote i-1 to a voting etcd member",
    ]


def test_wait_for_a_step_does_not_need_a_reason_that_is_a_clause():
    act = Act(step=StepKind.LAUNCH_MASTER, title="Launch masters", reason="replacing the outdated master i-1")
    waiting_for = describe_step(act, None, "a").waiting_for
    assert waiting_for == "a step to finish (Launch masters): replacing the outdated master i-1"


async def test_headline_names_the_step_of_a_child_that_the_deadline_belongs_to(tracker):
    tracker.set_steps(steps.CREATE_STEPS)
    child = ProgressTracker(Progress(), lambda: None)
    async with child.step(steps.ENDPOINT), child.step(steps.PACKAGE), child.step(steps.IDENTITY):
        tracker.merge(child.progress)
        details = render_details(tracker)
    assert details.startswith("**Generating the machine's key**\n\n- *Why:* waiting for the machine's cert")
    assert "*Deadline:* 18:54:49 UTC" in details


@pytest.mark.parametrize(
    ("until", "deadline"), [(NOW + timedelta(minutes=1), "18:50:49 UTC; then X"), (None, "none; X")]
)
def test_wait_between_steps_shows_its_cause(tracker, until, deadline):
    tracker.show_wait("i-1 is stopped", until, "X")
    lines = render_details(tracker, STATUS).splitlines()
    assert (lines[0], lines[2], lines[4]) == (
        "**Waiting**",
        "- *Why:* i-1 is stopped",
        f"- *Deadline:* {deadline}",
    )


def test_idle_cluster_has_its_status_as_the_headline(tracker):
    tracker.progress.failure = "no backup restores"
    assert render_details(tracker, STATUS) == f"**{STATUS}**\n\nFailed: no backup restores"


def test_every_title_starts_with_a_verb_whose_headline_is_spelled_correctly():
    removals = [removal.step for removal in (*teardown.EVERYTHING, teardown.BACKUPS)]
    rollbacks = [spec.rollback for spec in STAGE_SPECS.values() if spec.rollback]
    others = [*steps.CREATE_STEPS, teardown.MARK_DELETING, BACK_UP_RESULT, RETIRE_OLD_MACHINES]
    titled = [*STEP_SPECS.values(), *STAGE_SPECS.values(), *removals, *rollbacks, *others]
    correct = """
        Adapting Adding Adopting Applying Backing Binding Building Catching Checking Configuring Creating
        Defining Defragmenting Deleting Draining Ending Generating Growing Installing Issuing Joining
        Launching Marking Moving Pausing Promoting Putting Rebooting Recording Recreating Removing Renewing
        Repairing Replacing Restarting Restoring Resuming Scheduling Sending Setting Staging Starting Stopping
        Switching Taking Uncordoning Updating Verifying Waiting Writing
    """
    assert {to_headline(step.title).split()[0] for step in titled} <= set(correct.split())


def test_wording_for_a_request_that_names_no_user():
    assert describe_requester("") == "requested by an unknown user"


def test_markdown_in_a_message_is_shown_as_text(tracker):
    message, escaped = (
        "![x](http://a) <b>\n# *y*; run `wdrip get`",
        r"!\[x\](http://a) \<b> # \*y\*; run `wdrip get`",
    )
    tracker.progress.failure = message
    tracker.show_wait(message, None, message)
    assert render_details(tracker, message, [message]).count(escaped) == 5
