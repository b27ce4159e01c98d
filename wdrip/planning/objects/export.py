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
    context = _read_context(scan, read)
    # Of the selection's dependencies, export only ReplicaSets. Applying others could overwrite live objects.
    dependencies = {ref for ref in scan.needs if ref.resource == kinds.REPLICA_SETS}
    resource_names = scan.resources | {ref.resource for ref in dependencies}
    for same_rank in group_by_rank(resource_names, with_status=False):
        for resource, item in read(same_rank):
            if Ref(resource.name, *kinds.key_of(item)) in dependencies:
                yield resource, _prepare_object(resource.name, item, scan, context)
            elif selection.includes(resource, item):
                if reason := _describe_omission(selection, scan, resource.name, item):
                    yield resource, Draft(resource.name, item, {}, omission=(Action.SKIP, reason))
                else:
                    yield resource, _prepare_object(resource.name, item, scan, context)


def _read_context(scan: BackupScan, read: ReadObjects) -> Context:
    """Read what the export rules need: the backup's PersistentVolumes, and the selected volumes' claims."""
    volumes = {item["metadata"]["name"]: Volume.of(item) for _, item in read([kinds.VOLUMES])}
    claims = {
        volume: claim
        for claim, volume in scan.claims.items()
        if Ref(kinds.VOLUMES, "", volume) in scan.selected
    }
    return Context(scan.backup, volumes, claims_by_volume=claims)


def _prepare_object(resource: str, item: Json, scan: BackupScan, context: Context) -> Draft:
    """Clean an object of the backup so that it can be applied, and run the export rule of its kind on it."""
    draft = Draft(resource, item, without_last_applied(clean(resource, item)))
    rule = rule_for(resource)
    if risk := rule.describe_rerun_risk(item, scan.backup):
        draft.warnings.append(risk)
    rule.export(draft, context)
    return draft


def _describe_omission(selection: Selection, scan: BackupScan, resource: str, item: Json) -> str:
    """Return why the object is left out of the export, or an empty string."""
    if describe_controller(resource, item):
        return "a controller recreates it"
    if scan.was_namespace_terminating(kinds.key_of(item)[0]):
        return "its namespace was being deleted at the backup"
    return describe_omission(selection, scan.backup, resource, item)
