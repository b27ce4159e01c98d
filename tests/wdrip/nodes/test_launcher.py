"""What a launcher does with a run that is new, running, finished, failed or killed."""

import os
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pytest

from tests.wdrip.nodes.sandbox import Sandbox
from wdrip.nodes.launcher import ExitCode, NodeOperation, launch
from wdrip.nodes.operations import install_package, until_binaries_installed


def operation(script: str, **more: object) -> NodeOperation:
    return NodeOperation(name="test", script=f"#!/bin/bash\n{script}\n", **more)  # type: ignore[arg-type]


def start_gated(sandbox: Sandbox, **more: object) -> tuple[NodeOperation, Path]:
    """Start an operation that goes on until a line is written to the returned pipe."""
    pipe = sandbox.folder / "gate"
    os.mkfifo(pipe)
    long, output = operation(f"echo begun; read -r line <{pipe}; echo ended with $line", **more), ""
    while "begun" not in output:
        result = sandbox.launch(long, wait_seconds=1)
        assert result.code == ExitCode.STILL_RUNNING
        output = result.output
    return long, pipe


def test_output_and_exit_code_are_the_scripts(sandbox: Sandbox) -> None:
    result = sandbox.launch(operation("echo hello; exit 3"))
    assert result.code == 3
    assert "hello" in result.output


def test_cached_success_is_returned_without_running_again(sandbox: Sandbox) -> None:
    counting = operation(f"echo x >>{sandbox.folder}/count")
    assert [sandbox.launch(counting).code for _ in range(3)] == [0, 0, 0]
    assert (sandbox.folder / "count").read_text() == "x\n"


def test_other_parameters_run_again(sandbox: Sandbox) -> None:
    assert "one" in sandbox.launch(operation("echo one")).output
    assert "two" in sandbox.launch(operation("echo two")).output


def test_a_failure_is_reported_once_and_then_tried_again(sandbox: Sandbox) -> None:
    failing = operation("exit 4")
    assert [sandbox.launch(failing).code for _ in range(2)] == [4, 4]
    assert sandbox.starts(failing) == 2


def test_uncached_operation_runs_every_time(sandbox: Sandbox) -> None:
    query = operation("echo seen", caches_success=False)
    assert [sandbox.launch(query).code for _ in range(2)] == [0, 0]
    assert sandbox.starts(query) == 2


def test_a_long_run_is_found_again(sandbox: Sandbox) -> None:
    long, gate = start_gated(sandbox)
    gate.write_text("luck\n")
    second = sandbox.launch(long)
    assert second.code == 0
    assert "ended with luck" in second.output
    assert sandbox.starts(long) == 1


def test_a_launch_returns_at_its_milestone_and_a_later_one_reports_the_end(sandbox: Sandbox) -> None:
    long, gate = start_gated(sandbox)
    assert sandbox.launch(replace(long, milestone="ended"), wait_seconds=1).code == ExitCode.STILL_RUNNING
    assert sandbox.launch(replace(long, milestone="begun"), wait_seconds=1).code == 0
    gate.write_text("luck\n")
    assert sandbox.launch(long).output.endswith("ended with luck\n")
    assert sandbox.starts(long) == 1


def test_the_installation_logs_its_milestone() -> None:
    install = until_binaries_installed(
        install_package("https://oss.test/package", "0" * 64, "v1.37.3", "acs")
    )
    assert f'say "{install.milestone}"' in install.script


def test_old_unreported_result_is_not_returned(sandbox: Sandbox) -> None:
    """Its observation is stale, and a remediation would be recorded without having run."""
    query, gate = start_gated(sandbox, caches_success=False)
    gate.write_text("the old result\n")
    ended = "/var/lib/wdrip/operations/test/exit-code"
    assert sandbox.run(f"until [[ -e {ended} ]]; do sleep 0.1; done; touch -d '-3 minutes' {ended}").code == 0
    gate.unlink()
    gate.write_text("a new result\n")
    assert sandbox.launch(query).output.endswith("ended with a new result\n")


def test_two_launchers_at_once_start_one_run(sandbox: Sandbox) -> None:
    slow = operation("sleep 0.5; echo done")
    codes: list[int] = []
    threads = [threading.Thread(target=lambda: codes.append(sandbox.launch(slow).code)) for _ in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert codes == [0, 0, 0]
    assert sandbox.starts(slow) == 1


def test_killed_run_starts_again(sandbox: Sandbox) -> None:
    long, gate = start_gated(sandbox)
    sandbox.kill_unit(long)
    assert sandbox.launch(long, wait_seconds=1).code == ExitCode.STILL_RUNNING
    gate.write_text("luck\n")
    assert sandbox.launch(long).code == 0
    assert sandbox.starts(long) == 2


def test_run_killed_while_awaited_is_reported(sandbox: Sandbox) -> None:
    dying = operation("kill -KILL 0")
    result = sandbox.launch(dying)
    assert result.code == ExitCode.INTERRUPTED
    assert "killed from outside" in result.output


def test_a_run_with_other_parameters_is_waited_for_not_overtaken(sandbox: Sandbox) -> None:
    _, gate = start_gated(sandbox)
    other = operation("echo the other")
    waiting = sandbox.launch(other, wait_seconds=1)
    assert waiting.code == ExitCode.STILL_RUNNING
    assert "starts after" in waiting.output
    gate.write_text("luck\n")
    assert "the other" in sandbox.launch(other).output


def test_concurrent_launches_with_different_parameters_each_get_their_own_result(sandbox: Sandbox) -> None:
    """For example, a user takes a backup while a scheduled one is running."""
    runs = [operation(f"sleep 0.3; echo result {number}; exit {number}") for number in range(8)]
    with ThreadPoolExecutor(len(runs)) as threads:
        results = list(threads.map(lambda run: sandbox.launch(run, wait_seconds=50), runs))
    assert [(result.code, result.output.splitlines()[-1]) for result in results] == [
        (number, f"result {number}") for number in range(8)
    ]


def test_a_machine_with_a_full_disk_says_so_and_runs_again_once_there_is_space(sandbox: Sandbox) -> None:
    full = """
mkdir -p /var/lib/wdrip && mount -t tmpfs -o size=64k full /var/lib/wdrip
cat /dev/zero >/var/lib/wdrip/fill || true
"""
    assert "No space left" in sandbox.run(full).output
    one = operation("echo hello")
    result = sandbox.launch(one)
    assert result.code == ExitCode.NO_SPACE
    assert "No space left on device" in result.output
    assert "disk takes no files" in result.output
    assert sandbox.starts(one) == 0
    sandbox.path("/var/lib/wdrip/fill").unlink()
    assert sandbox.launch(one).code == 0


def test_output_is_the_end_of_a_long_log(sandbox: Sandbox) -> None:
    output = sandbox.launch(operation("seq 1 20000")).output
    assert output.endswith("20000\n")
    assert len(output) < 17_000


def test_private_files_exist_only_during_the_run(sandbox: Sandbox) -> None:
    secret = operation(
        'stat -c %a "$PRIVATE" "$PRIVATE/url"; cat "$PRIVATE/url"', private={"url": "it's $HOME `x`"}
    )
    output = sandbox.launch(secret).output
    assert "700\n600\nit's $HOME `x`\n" in output
    assert not sandbox.path("/run/wdrip/test").exists()


@pytest.mark.parametrize("code", [0, 3])
def test_private_files_are_deleted_before_the_result_is_reported(sandbox: Sandbox, code: int) -> None:
    # A slow deletion gives the launcher time to report a result that was published too early.
    sandbox.program("rm", '#!/bin/bash\n[[ ! -e ${!#}/url ]] || sleep 1\nexec /bin/rm "$@"\n')
    assert sandbox.launch(operation(f"exit {code}", private={"url": "secret"})).code == code
    assert not sandbox.path("/run/wdrip/test").exists()


def test_a_fresh_url_is_the_same_operation(sandbox: Sandbox) -> None:
    def fetching(url: str) -> NodeOperation:
        return operation("true", private={"url": url})

    assert fetching("a").digest == fetching("b").digest
    assert sandbox.launch(fetching("a")).code == 0
    assert sandbox.launch(fetching("b")).code == 0
    assert sandbox.starts(fetching("a")) == 1


def test_script_may_contain_any_text(sandbox: Sandbox) -> None:
    odd = operation("cat <<'X'\n$HOME `date` \\ 'quoted' \"twice\"\nX")
    assert "$HOME `date` \\ 'quoted' \"twice\"" in sandbox.launch(odd).output


@pytest.mark.parametrize("seconds", [0, -1])
def test_wait_must_be_positive(seconds: int) -> None:
    with pytest.raises(ValueError, match="wait_seconds"):
        launch(operation("true"), seconds)
