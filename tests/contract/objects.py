"""Stand-ins for the workflows behind `wdrip restore` and `wdrip backup diff`, with every field set."""

import gzip
import json

from temporalio import workflow

from tests.contract import current

_PART = "wdrip/lists/stand-in/000000"
_OBJECT = {"namespace": "a-b", "group": "a.b", "kind": "Kind1", "name": "a-b", "message": "a message"}
_LINE = {
    **_OBJECT,
    "action": "create",
    "outcome": "restored",
    "change": "changed",
    "fields": ["spec.a"],
    "warnings": ["a warning"],
}
_REPORT = {
    "source": "a-b",
    "backup": "20240102-0304",
    "taken_at": "2024-01-02T03:04:05Z",
    "notes": ["a note"],
    "objects": {"prefix": _PART.rstrip("0"), "parts": 1},
}
_SAMPLE = {"count": 1, "names": ["a/b"]}
_PLAN = {
    **_REPORT,
    "id": "a.1",
    "warnings": ["a warning"],
    "counts": {"create": 1, "overwrite": 0, "skip": 0, "refuse": 0},
    "shared_resources": {"load_balancers": _SAMPLE, "volumes": _SAMPLE, "cron_jobs": _SAMPLE},
    "cascade": {
        "included": False,
        "recorded": True,
        "counts": {"create": 1, "overwrite": 0, "skip": 0, "refuse": 0},
        "objects": _REPORT["objects"],
    },
}


@workflow.defn(name="DiffBackup")
class DiffStandIn:
    @workflow.run
    async def run(self, request):
        return {**_REPORT, "counts": {"deleted": 0, "changed": 1, "added": 0}}


@workflow.defn(name="RestoreObjects")
class RestoreStandIn:
    @workflow.run
    async def run(self, request):
        applied = {"counts": {"restored": 1, "skipped": 0, "refused": 0}, "objects": _REPORT["objects"]}
        workloads = {"total": 2, "ready": 1, "objects": _REPORT["objects"]}
        return {"plan": _PLAN, "applied": applied, "workloads": workloads, "backup_before": "20240102-0305"}


STAND_INS = (DiffStandIn, RestoreStandIn)


def store_list(bucket, key_file):
    """Write the one list that all of the stand-ins' answers refer to."""
    content = gzip.compress(json.dumps(_LINE).encode())
    bucket.put(_PART, current.encrypt_bytes(content, current.read_key_file(key_file), _PART))
