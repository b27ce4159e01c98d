"""The recorder's shell functions, with functions in place of etcd and the bucket."""

import subprocess
from importlib.resources import files

import pytest

from wdrip.planning.backup.lineage import is_same_branch

CLUSTER, LATER = "c" * 16, "d" * 16

# Uploads the spool once. Each of etcd's keys is a file.
UPLOAD = """
is_alive() { [[ -n $(ls spool) ]]; }
is_enabled() { :; }
post() { :; }
probe_bucket() { :; }
fetch_credential() { :; }
etcd_at() {
    if [[ $2 == put ]]; then echo "$4" >"${3//\\//-}"; else cat "${3//\\//-}" || true; fi
}
now=0 WDRIP_UPLOAD_MS=4000
upload_forever 5</dev/null
"""


def run_with(library, script, folder):
    source = (files("wdrip.nodes") / "scripts" / "lib" / f"{library}.sh").read_text()
    program = f"set -euo pipefail\nWDRIP_PREFIX='' LOCAL_ETCD=etcd cluster={CLUSTER}\n{source}\n{script}"
    return subprocess.check_output(["bash", "-c", program], cwd=folder, text=True).strip()


@pytest.mark.parametrize("history", [CLUSTER, LATER], ids=["first history", "later history"])
@pytest.mark.parametrize(
    ("holds_lock", "before", "after"),
    [(False, 100, 100), (False, 9, 20), (False, None, 20), (True, 100, 20)],
    ids=["late upload", "newer upload", "first upload", "holder"],
)
def test_only_the_holder_of_the_lock_lowers_the_position(tmp_path, history, holds_lock, before, after):
    position = tmp_path / ("position" if history == CLUSTER else f"position-{history}")
    if before:
        position.write_text(f"{history} {before}\n")
    (tmp_path / "lock-key").write_text("lock/1\n" if holds_lock else "")
    (tmp_path / "spool").mkdir()
    prefix = "" if history == CLUSTER else f"{history}+"
    (tmp_path / "spool" / f"{prefix}{10:019d}-{20:019d}-0-0.delta").touch()

    run_with("recorder-upload", UPLOAD, tmp_path)

    assert position.read_text() == f"{history} {after}\n"


@pytest.mark.parametrize(("created", "is_same"), [(7, True), (8, False)])
def test_a_member_that_counts_revisions_differently_has_another_lineage(tmp_path, created, is_same):
    def read_lineage(created, revision):
        response = f'"Revision" : 40\n"CreateRevision" : {created}\n"Value" : "abc:{revision}"'
        return run_with("checkpoints", f"parse_checkpoints '{response}'; echo \"$lineage\"", tmp_path)

    assert is_same_branch(read_lineage(7, 20), read_lineage(created, 30)) == is_same
