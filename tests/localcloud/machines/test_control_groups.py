"""Listing a machine's processes while its containers come and go."""

import os
import shutil
from pathlib import Path

from localcloud.machines import control_groups


def test_a_group_that_vanishes_during_the_listing_hides_no_other_process(tmp_path, monkeypatch):
    machine = tmp_path / "wl-cloud" / "i-1"
    for group, pid in (("", 10), ("ending", 11), ("running", 12)):
        (machine / group).mkdir(parents=True)
        (machine / group / "cgroup.procs").write_text(f"{pid}\n")
    scandir = os.scandir

    def scan_after_removal(path):
        if isinstance(path, str | Path) and Path(path).name == "ending":
            shutil.rmtree(path)
        return scandir(path)

    monkeypatch.setattr(control_groups, "hierarchies", lambda: [tmp_path])
    monkeypatch.setattr(os, "scandir", scan_after_removal)
    assert control_groups.ControlGroups("cloud").pids("i-1") == {10, 12}
