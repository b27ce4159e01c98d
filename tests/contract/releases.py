"""Where the records of releases are: a folder for each commit, which `record.py` has written."""

import subprocess
from pathlib import Path

REPOSITORY = Path(__file__).parents[2]
RELEASED = Path(__file__).with_name("released")

CLUSTER, UID, BACKUP_DATE = "prod", "uid-1", "20240102-0304"
KEY_FILE = "test-key.txt"
SECRETS = f"wdrip/secrets/{CLUSTER}.sealed"
DOCUMENTS = {
    "record": f"bucket/wdrip/clusters/{CLUSTER}.json",
    "owner": f"bucket/wdrip/owners/{UID}/000003",
    "memory": f"bucket/wdrip/memory/{CLUSTER}.json",
    "objects": f"bucket/wdrip/objects/{CLUSTER}.json",
    "event": f"bucket/wdrip/history/{CLUSTER}/{UID}/20240102-030405_0123456789abcdef.jsonl",
    "backup": f"bucket/wdrip/backup/{CLUSTER}/{BACKUP_DATE}/backup.json",
    "backup-index": f"bucket/wdrip/backup/{CLUSTER}/index.json",
    "backup-claim": f"bucket/wdrip/backup/{CLUSTER}/{BACKUP_DATE}/claim.json",
    "failed-drills": f"bucket/wdrip/backup/{CLUSTER}/drills.json",
    "recorder": f"bucket/wdrip/backup/{CLUSTER}/recorder.json",
    "last-recovery": f"bucket/wdrip/backup/{CLUSTER}/last-recovery.json",
    "delta-manifest": f"bucket/wdrip/timeline/{CLUSTER}/{UID}/manifest.json",
    "full-drills": f"bucket/wdrip/backup/{CLUSTER}/full-drills.json",
    "sandbox": f"bucket/wdrip/backup/{CLUSTER}/sandbox-objects.json",
    "package-index": "bucket/wdrip/packages/index.json",
    "package-manifest": "bucket/wdrip/packages/kubernetes.json",
    "addon-manifest": "bucket/wdrip/packages/addon.json",
    "key-index": "bucket/wdrip/keys/index/000001",
    "worker-keys": "bucket/wdrip/keys/workers/0123456789abcdef",
    "signed-list": f"bucket/wdrip/backup/{CLUSTER}/signed-0123456789abcdef.json",
    "state": "temporal/state.json",
    "schedule": "temporal/schedule.json",
    "access": "access.yaml",
    "cluster-config": "config.yaml",
}
"""The file of each kind of stored document, in the folder of a release that has that kind."""


def releases_with(file):
    """Return the folders of the releases that have recorded this file."""
    return sorted(folder for folder in RELEASED.iterdir() if (folder / file).exists())


def unpack(commit, folder):
    """Write the files of a commit of this repository into a folder, and return the folder."""
    archive = subprocess.run(["git", "archive", commit], cwd=REPOSITORY, capture_output=True, check=False)
    assert archive.returncode == 0, f"the git history lacks {commit}: {archive.stderr.decode()}"
    subprocess.run(["tar", "--extract", "--directory", str(folder)], input=archive.stdout, check=True)
    return folder
