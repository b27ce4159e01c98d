"""wdrip makes its user's files with secrets private, and leaves every other file as it is."""

import errno
import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from wdrip.models.base.files.permissions import make_private


@pytest.fixture
def file(tmp_path):
    (tmp_path / "config").touch()
    return tmp_path / "config"


@pytest.mark.parametrize(
    ("before", "after"), [(0o644, 0o600), (0o640, 0o600), (0o666, 0o600), (0o444, 0o400)]
)
def test_own_file_is_made_private_and_that_is_said_once(file, before, after):
    file.chmod(before)
    assert make_private(file).startswith(f"note: {file} contains secrets")
    assert (file.stat().st_mode & 0o777, make_private(file)) == (after, "")


@pytest.mark.parametrize(("mode", "is_reported"), [(0o644, True), (0o640, False)])
@pytest.mark.parametrize("obstacle", ["another owner", "read-only mount", "ignored change"])
def test_file_that_cannot_be_changed_is_reported_if_all_can_read_it(
    file, monkeypatch, obstacle, mode, is_reported
):
    file.chmod(mode)
    if obstacle == "another owner":
        monkeypatch.setattr(os, "geteuid", lambda: file.stat().st_uid + 1)
    else:
        error = OSError(errno.EROFS, "Read-only file system") if obstacle == "read-only mount" else None
        monkeypatch.setattr(Path, "chmod", Mock(side_effect=error))
    assert make_private(file).partition(":")[0] == ("warning" if is_reported else "")
    assert file.stat().st_mode & 0o777 == mode


def test_file_that_is_shared_with_the_group_of_a_service_stays_so(file, monkeypatch):
    file.chmod(0o640)
    monkeypatch.setattr(os, "getegid", lambda: file.stat().st_gid + 1)
    assert (make_private(file), file.stat().st_mode & 0o777) == ("", 0o640)


def test_folder_and_missing_file_are_left_alone(tmp_path):
    tmp_path.chmod(0o755)
    assert (make_private(tmp_path), make_private(tmp_path / "missing")) == ("", "")
    assert tmp_path.stat().st_mode & 0o777 == 0o755
