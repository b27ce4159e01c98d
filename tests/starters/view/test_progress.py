"""How progress is shown: rows, counts, times, what is waited for."""

import io
import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

import pytest
from rich.console import Console

from starters.runtime.advice import advised_context
from starters.view.progress import Row, changed_lines, line, step_rows, summary, table
from tests.world.examples import example_config
from wdrip.infrastructure.template import stack_template
from wdrip.models.cluster.progress import Progress, Step, StepStatus
from wdrip.models.cluster.record import Phase

_BEGIN = datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC)


@pytest.fixture(autouse=True)
def _own_clock() -> Iterator[None]:
    """A time zone of UTC+8 (in POSIX form, which needs no time zone database)."""
    with pytest.MonkeyPatch.context() as environment:
        environment.setenv("TZ", "CST-8")
        time.tzset()
        yield
    time.tzset()


def _at(seconds: float) -> datetime:
    return _BEGIN + timedelta(seconds=seconds)


def _progress() -> Progress:
    return Progress(
        phase=Phase.CREATING,
        waiting_for="etcd to be healthy",
        waiting_since=_at(40),
        waiting_until=_at(640),
        then="the create fails",
        steps=[
            Step(
                name="stack", title="Create network", status=StepStatus.DONE, started=_at(0), finished=_at(30)
            ),
            Step(name="etcd", title="Start etcd with TLS", status=StepStatus.RUNNING, started=_at(40)),
            Step(name="ready", title="Wait until the node is Ready"),
        ],
    )


def test_line_has_mark_kind_name_status_and_times() -> None:
    rows = step_rows(_progress())
    kind, _, rest = line(rows[0], rows, _at(60)).partition("】")
    assert kind.rstrip() == "✓ 【WDRIP::STEP"
    assert rest == "(Create network) [Done, 1/3] 2026-01-02T11:04:05+08:00 2026-01-02T11:04:35+08:00 30s"
    assert line(rows[1], rows, _at(60)).endswith("[Running, 1/3] 2026-01-02T11:04:45+08:00 20s")


def test_lines_of_all_resource_types_are_aligned() -> None:
    resources = stack_template(example_config("kubernetes-id-001"))["Resources"]
    kinds = {resource["Type"] for resource in resources.values()}
    rows = [Row(kind, "it", "CREATE_COMPLETE", "done") for kind in [*kinds, "WDRIP::STEP"]]
    assert len({line(row, rows, _at(0)).index("】") for row in rows}) == 1


def test_failed_row_shows_the_reason() -> None:
    row = Row("WDRIP::STEP", "etcd", "Failed", "failed", _at(0), _at(1), "disk full")
    assert line(row, [row], _at(2)).endswith("1s disk full")


def test_summary_answers_what_is_waited_for() -> None:
    progress = _progress()
    assert summary(progress, _at(60)) == (
        "create: Creating, 60s; waits for etcd to be healthy since 11:04:45 CST, until 11:14:45 CST at most, "
        "then the create fails"
    )


def test_duration_of_a_delete_ignores_the_age_of_resources() -> None:
    deleting = Progress(
        operation="delete",
        phase=Phase.DELETING,
        steps=[Step(name="machines", title="Delete machines", status=StepStatus.RUNNING, started=_at(1000))],
    )
    screen = io.StringIO()
    rows = [Row("ALIYUN::ECS::VPC", "Vpc", "CREATE_COMPLETE", "done", _at(0), _at(1)), *step_rows(deleting)]
    Console(file=screen, width=200).print(table(deleting, rows, _at(1003)))
    assert screen.getvalue().splitlines()[-1] == "delete: Deleting, 3s"


def test_a_step_is_printed_only_when_it_ends() -> None:
    before = step_rows(_progress())
    progress = _progress()
    progress.steps[1].status = StepStatus.DONE
    progress.steps[1].finished = _at(50)
    after = step_rows(progress)

    assert [item.split("】")[1].split(" [")[0] for item in changed_lines([], before, _at(60))] == [
        "(Create network)"
    ]
    (changed,) = changed_lines(before, after, _at(60))
    assert "(Start etcd with TLS) [Done, 2/3]" in changed


def test_step_that_runs_again_is_printed_again_and_the_earlier_one_is_not() -> None:
    def backup(start: int, end: int) -> Row:
        return Row("WDRIP::STEP", "Take a backup", "Done", "done", _at(start), _at(end))

    first, second = backup(0, 5), backup(10, 15)
    assert list(changed_lines([first], [first], _at(60))) == []
    (line_of_second,) = changed_lines([first], [first, second], _at(60))
    assert "5s" in line_of_second
    assert list(changed_lines([first, second], [first, second], _at(60))) == []


def test_table_shows_every_row_and_the_count() -> None:
    progress = _progress()
    output = io.StringIO()
    Console(file=output, width=160).print(table(progress, step_rows(progress), _at(60)))
    text = output.getvalue()
    assert "STATUS [1/3]" in text
    for step in progress.steps:
        assert step.title in text
    assert "waits for etcd to be healthy" in text


def test_the_commands_in_the_table_keep_the_users_context() -> None:
    row = Row("WDRIP::STEP", "etcd", "Failed", "failed", _at(0), _at(1), "run `wdrip build --upload`")
    progress = _progress().model_copy(update={"waiting_for": "`wdrip approve c`"})
    output, earlier = io.StringIO(), advised_context.set("staging")
    try:
        Console(file=output, width=200).print(table(progress, [row], _at(60)))
    finally:
        advised_context.reset(earlier)
    assert "`wdrip --context staging build --upload`" in output.getvalue()
    assert "`wdrip --context staging approve c`" in output.getvalue()


def test_times_are_local_and_include_the_zone() -> None:
    row = Row("ALIYUN::ECS::VPC", "vpc", "CREATE_COMPLETE", "done", _at(0), _at(3))
    assert "2026-01-02T11:04:05+08:00 2026-01-02T11:04:08+08:00 3s" in line(row, [row], _at(9))


def _many() -> list[Row]:
    """As a create has them: the stack's resources, then the steps."""
    kinds = sorted({item["Type"] for item in stack_template(example_config("c1"))["Resources"].values()})
    done = [
        Row(kind, f"Its{number}", "CREATE_COMPLETE", "done", _at(0), _at(9))
        for number, kind in enumerate(kinds)
    ]
    steps = [Step(name=str(number), title=f"Step number {number} of the create") for number in range(14)]
    steps[0].status, steps[0].started = StepStatus.RUNNING, _at(10)
    return [*done, *step_rows(Progress(steps=steps))]


def _drawn(width: int, height: int | None) -> list[str]:
    screen = io.StringIO()
    Console(file=screen, width=width).print(table(_progress(), _many(), _at(60), width, height))
    return screen.getvalue().splitlines()


@pytest.mark.parametrize("width", [60, 80, 109, 110, 120, 200])
def test_every_name_and_mark_is_there_at_any_width(width: int) -> None:
    lines = _drawn(width, None)
    assert max(len(line) for line in lines) <= width
    text = "".join(lines)
    for row in _many():
        assert row.name.split()[-1] in text
    assert sum(line[:1] in "✓…·✗" for line in lines if line[:1].strip()) == len(_many())


@pytest.mark.parametrize(("width", "height"), [(80, 23), (120, 23), (80, 10)])
def test_table_is_no_taller_than_the_terminal(width: int, height: int) -> None:
    lines = _drawn(width, height)
    assert len(lines) <= height
    assert any("Step number 0 of the create" in line for line in lines)
    assert any("more done" in line for line in lines)


def test_duration_stops_at_the_end() -> None:
    step = Step(name="s", title="s", status=StepStatus.DONE, started=_at(0), finished=_at(40))
    done = Progress(operation="create", phase=Phase.RUNNING, steps=[step])
    assert summary(done, _at(9000)) == "create: Running, 40s"
    assert summary(done.model_copy(update={"operation": "keep"}), _at(9000)) == "Running"
