"""Plans restores and exports of lists of objects, and writes the plans to an API server in memory."""

from types import SimpleNamespace

from temporalio.testing import ActivityEnvironment

from activities.objects.live import LiveObjects
from activities.objects.plan import _PlanBuilder
from activities.objects.writer import ObjectWriter
from tests.objects.items import RESOURCES, item
from tests.objects.memory_api import MemoryApi
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.models.objects.requests import FindRequest, RestoreRequest
from wdrip.planning.objects.export import plan_export
from wdrip.planning.objects.selection import resolve_selection

SERVED = list(RESOURCES.values())
SHOP = item("Namespace", "shop")
JOB = {
    "template": {"metadata": {"labels": {"controller-uid": "old", "job-name": "j"}}},
    "selector": {"a": "old"},
}


def plan(backup, live=(), other_cluster=False, **fields):
    """Return the steps by `Kind/name`, in order."""
    request, cluster = RestoreRequest(cluster="c", **fields), LiveObjects(None, ClusterApi(MemoryApi(*live)))
    dump = SimpleNamespace(resources=SERVED, objects=_reader(backup))
    steps = ActivityEnvironment().run(
        lambda: list(_PlanBuilder(request, cluster, dump, other_cluster=other_cluster).plan())
    )
    return {f"{step.planned.kind}/{step.planned.name}": step for step in steps}


def actions(steps):
    return {name: str(step.planned.action) for name, step in steps.items()}


def write(api, step):
    """Carry out one step, and return its result."""
    writer = ObjectWriter(LiveObjects(None, ClusterApi(api)))
    return ActivityEnvironment().run(lambda: writer.link(step, writer.restore(step)))


def export(backup, **fields):
    """Return the exported drafts by `Kind/name`, in order."""
    selection = resolve_selection(FindRequest(cluster="c", **fields), SERVED)
    drafts = plan_export(selection, SERVED, _reader(backup))
    return {f"{resource.kind}/{draft.key[1]}": draft for resource, draft in drafts if not draft.omission}


def _reader(backup):
    return lambda only: [
        (RESOURCES[one["kind"]], one) for one in backup if RESOURCES[one["kind"]].name in only
    ]
