"""Selects the objects of an export, and prepares them with the same rules as a restore."""

from collections.abc import Iterator, Sequence

from wdrip.models.objects.reports import Action
from wdrip.models.sandbox.dump import ApiResource
from wdrip.planning.objects import kinds
from wdrip.planning.objects.content import clean, without_last_applied
from wdrip.planning.objects.kinds import Json, Ref, group_by_rank
from wdrip.planning.objects.rules.base import Context, Draft
from wdrip.planning.objects.rules.table import rule_for
from wdrip.planning.objects.search import BackupScan, ReadObjects, describe_omission, scan_objects
from wdrip.planning.objects.selection import Selection, describe_controller
from wdrip.planning.objects.volumes import Volume


def plan_export(
    selection: Selection, served: Sequence[ApiResource], read: ReadObjects
) -> Iterator[tuple[ApiResource, Draft]]:
    """Yield the selected objects in apply order. Those that are left out have `omission` set."""
    scan = scan_objects(selection, served, read)
    volumes = {item["metadata"]["name"]: Volume.of(item) for _, item in read([kinds.VOLUMES])}
    claims = {name: key for key, name in scan.claims.items() if Ref(kinds.VOLUMES, "", name) in scan.selected}
    context = Context(scan.backup, volumes, claims_by_volume=claims)
    # Of the objects that the selection needs, add only ReplicaSets: applying others could overwrite them.
    needed = {ref for ref in scan.needs if ref.resource == kinds.REPLICA_SETS}
    for resources in group_by_rank(scan.resources | {ref.resource for ref in needed}, with_status=False):
        for resource, item in read(resources):
            is_dependency = Ref(resource.name, *kinds.key_of(item)) in needed
            if not (is_dependency or selection.includes(resource, item)):
                continue
            draft = Draft(resource.name, item, {})
            if not is_dependency and (reason := _describe_omission(selection, scan, resource.name, item)):
                draft.omission = Action.SKIP, reason
            else:
                draft.content = without_last_applied(clean(resource.name, item))
                rule = rule_for(resource.name)
                if risk := rule.describe_rerun_risk(item, scan.backup):
                    draft.warnings.append(risk)
                rule.export(draft, context)
            yield resource, draft


def _describe_omission(selection: Selection, scan: BackupScan, resource: str, item: Json) -> str:
    """Return why the object is left out of the export, or an empty string."""
    if describe_controller(resource, item):
        return "a controller recreates it"
    if scan.was_namespace_terminating(kinds.key_of(item)[0]):
        return "its namespace was being deleted at the backup"
    return describe_omission(selection, scan.backup, resource, item)
