"""Renders an operation's progress as Markdown, for *Current Details* in the Web UI."""

from collections.abc import Sequence

from temporalio import workflow

with workflow.unsafe.imports_passed_through():
    from wdrip.models.base.escaping import escape_markdown
    from wdrip.models.cluster.progress import ChangeProgress, Step, StepStatus
from workflows.common.progress import ProgressTracker

_MARKS = {
    StepStatus.PENDING: "·",
    StepStatus.RUNNING: "▶",
    StepStatus.DONE: "✓",
    StepStatus.FAILED: "✗",
    StepStatus.SKIPPED: "–",
}
_DOUBLED_ENDINGS = {"Put": "Putting", "Set": "Setting", "Stop": "Stopping"}


def show_text(message: str) -> None:
    """Set the current details to one message."""
    workflow.set_current_details(_escape(message))


def render_details(
    tracker: ProgressTracker,
    status: str = "",
    warnings: Sequence[str] = (),
    change: ChangeProgress | None = None,
) -> str:
    """Return what is happening now, then `status` and `warnings`, the failure, stages and steps."""
    progress, current = tracker.progress, _render_current(tracker)
    paragraphs = [
        *current,
        f"**{_escape(status)}**" if status and not current else _escape(status),
        *(f"Warning: {_escape(warning)}" for warning in warnings),
        f"Failed: {_escape(progress.failure)}" if progress.failure else "",
        f"Change: {_escape(change.description)}" if change else "",
        "\n".join(map(_render_step, change.stages if change else ())),
        "Latest steps:" if change and progress.steps else "",
        "\n".join(map(_render_step, progress.steps)),
    ]
    return "\n\n".join(filter(None, paragraphs))


def to_headline(title: str) -> str:
    """Turn a step's title (`Promote i-1`) into the headline shown while it runs (`Promoting i-1`)."""
    verb, _, rest = title.partition(" ")
    return f"{_DOUBLED_ENDINGS.get(verb, verb.removesuffix('e') + 'ing')} {rest}"


def _escape(message: str) -> str:
    return escape_markdown(message, keep_code=True)


def _render_current(tracker: ProgressTracker) -> list[str]:
    progress, step = tracker.progress, tracker.awaited_step
    if not progress.waiting_for or not progress.waiting_since:
        return []
    why = (step.why or f"waiting for {progress.waiting_for}") if step else progress.waiting_for
    deadline = f"{progress.waiting_until:%H:%M:%S} UTC; then" if progress.waiting_until else "none;"
    lines = (
        f"- *Why:* {_escape(why)}",
        f"- *Started:* {progress.waiting_since:%H:%M:%S} UTC",
        f"- *Deadline:* {deadline} {_escape(progress.then)}",
    )
    return [f"**{_escape(to_headline(step.title)) if step else 'Waiting'}**", "\n".join(lines)]


def _render_step(step: Step) -> str:
    line = f"- {_MARKS[step.status]} {_escape(step.title)}"
    if step.started and step.finished:
        line += f" ({(step.finished - step.started).total_seconds():.1f} s)"
    return f"{line}: {_escape(step.detail)}" if step.detail else line
