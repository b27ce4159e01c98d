"""The script that reads a machine's logs for `wdrip diagnose`."""

import pytest

from wdrip import names
from wdrip.nodes.machine_logs import log_scripts, unpack_log

SCRIPTS = log_scripts(names.ROLE_MASTER)


def test_log_that_does_not_fit_is_cut_to_its_newest_whole_lines(sandbox):
    lines = 'for n in $(seq 2000); do echo "line $n $RANDOM$RANDOM$RANDOM$RANDOM$RANDOM$RANDOM end"; done'
    sandbox.program("journalctl", f"#!/bin/bash\n{lines}\nprintf 'not UTF-8: \\377\\0\\n'\n")
    result = sandbox.run(SCRIPTS["kubelet"])
    assert len(result.output) < 24 * 1024
    first, *others = unpack_log(result.output).splitlines()
    assert first.startswith("line ")
    assert not first.startswith("line 1 ")
    assert len(others) > 500
    assert others[-4].startswith("line 2000 ")
    assert others[-3] == "not UTF-8: \ufffd"


def test_command_that_fails_costs_only_its_own_output(sandbox):
    sandbox.program("ctr", "#!/bin/bash\necho 'cannot dial containerd' >&2; exit 1\n")
    log = unpack_log(sandbox.run(SCRIPTS["system"]).output)
    assert "cannot dial containerd\n(exit code 1)\n--- ps" in log


@pytest.mark.parametrize("code", [0, 1], ids=["installed", "absent"])
def test_a_master_has_a_log_of_the_recorder(sandbox, code):
    sandbox.program("journalctl", f'#!/bin/bash\necho "answer to $1"; exit {code}\n')
    assert "answer to --unit=wdrip-recorder" in unpack_log(sandbox.run(SCRIPTS["wdrip-recorder"]).output)


@pytest.mark.parametrize("output", ["", "bash: gzip: not found", "wdrip-log ???", "wdrip-log AAAA"])
def test_other_output_is_no_log(output):
    assert unpack_log(output) is None
