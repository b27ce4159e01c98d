"""Decides which of the user's manifests a change applies."""

import hashlib
import json
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import PureWindowsPath

from wdrip.errors import InvalidInput
from wdrip.models.base.text import abbreviate_list
from wdrip.models.change.plan import ChangePlan, Difference, Effect
from wdrip.models.change_state.change import ChangeStage, StageKind
from wdrip.models.change_state.manifests import Inventory, ManifestsState
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.manifests import Manifest
from wdrip.planning.change.inherited_objects import Comparison

_FIELD = "addons.manifests"
_MAX_FIELDS = 10
_MAX_ROWS = 100
"""For each kind of difference, because a plan is one payload in Temporal."""


def index_objects(manifests: Iterable[Manifest]) -> dict[str, Manifest]:
    """Return the objects by identity, e.g. `Deployment.apps kube-system/ccm`."""
    objects = {}
    for manifest in manifests:
        content, metadata = manifest.content, manifest.content["metadata"]
        kind = ".".join(filter(None, (content["kind"], content["apiVersion"].rpartition("/")[0])))
        where = f"{metadata['namespace']}/" if metadata.get("namespace") else ""
        objects[f"{kind} {where}{metadata['name']}"] = manifest
    return objects


def digest_of(manifest: Manifest) -> str:
    return hashlib.sha256(json.dumps(manifest.content, sort_keys=True).encode()).hexdigest()[:32]


def select_changed(objects: Mapping[str, Manifest], inventory: Inventory) -> dict[str, Manifest]:
    """Return the objects that are new, were edited in their file, or have not been accepted."""
    return {name: one for name, one in objects.items() if inventory.digests.get(name) != digest_of(one)}


def list_untracked(
    record: ClusterRecord, objects: Mapping[str, Manifest], *, lacks_inventory: bool = False
) -> list[str]:
    """Return the names of the files that wdrip 0.6.0 or earlier may have applied.

    lacks_inventory: a recovery may have restored the objects of such a release, whatever the record says.
    """
    earlier = list(record.manifests.untracked) if record.manifests else []
    if lacks_inventory or record.manifests is None:
        earlier += _file_names(record.config.addons.manifests)
    files = {manifest.file for manifest in objects.values()}
    # A file that is no longer listed may have been renamed to any of the others.
    return sorted(set(earlier) if files.issuperset(earlier) else files)


def select_inherited(
    objects: Mapping[str, Manifest], inventory: Inventory, untracked: Collection[str]
) -> list[str]:
    """Return the objects that an earlier release may have applied, and whose content then is unknown."""
    if inventory.digests:
        return [name for name in inventory.inherited if name in objects]
    return [name for name, manifest in objects.items() if manifest.file in untracked]


def needs_comparison(record: ClusterRecord, listed: list[str]) -> bool:
    """True if a change to this list of files can affect the manifests."""
    return bool(listed or record.config.addons.manifests or (record.manifests and record.manifests.failure))


def without_files(plan: ChangePlan, record: ClusterRecord, listed: list[str]) -> ChangePlan:
    """Return the plan of a request that lists files but has none. Raises InvalidInput if the list is new."""
    if _file_names(listed) != _file_names(record.config.addons.manifests):
        remedy = "put them beside the configuration file, and run `wdrip apply`"
        raise InvalidInput(_FIELD, f"has changed, but {abbreviate_list(listed)} cannot be found", remedy)
    note = f"no file of {_FIELD} was found, so their objects stay as they are"
    return plan.model_copy(update={"notes": [*plan.notes, note]})


def with_manifests(
    plan: ChangePlan,
    record: ClusterRecord,
    objects: Mapping[str, Manifest],
    inventory: Inventory | None,
    inherited: Mapping[str, Comparison],
    reference: str,
) -> ChangePlan:
    """Return the plan with a row for each changed object, and with the stage that applies them.

    inventory: None if it could not be read. The stage then compares the objects when it runs.
    inherited: the comparison with the cluster of each object of `select_inherited`.
    reference: the bucket key of `objects`.
    """
    failure = record.manifests.failure if record.manifests else ""
    if inventory is None and list_untracked(record, objects):
        # The stage could bring back deleted objects that the plan has not named.
        warning = f"{_FIELD}: the API server does not answer, so they are not applied; repeat the command"
        return plan.model_copy(update={"warnings": [*plan.warnings, warning]})
    warnings = [*plan.warnings, *_warn_of_inherited(inherited)]
    rows = [] if inventory is None else _list_rows(objects, inventory, inherited)
    if inventory is None:
        warnings.append(f"{_FIELD}: the API server does not answer, so the changed objects are not shown")
    plan = plan.model_copy(update={"warnings": warnings})
    if not (rows or failure or inventory is None):
        return plan
    stage = ChangeStage(
        kind=StageKind.APPLY_MANIFESTS, title="Apply the changed manifests", manifests_reference=reference
    )
    others = [row for row in plan.differences if row.field != _FIELD]
    untracked = list_untracked(record, objects, lacks_inventory=not (inventory and inventory.digests))
    return plan.model_copy(
        update={
            "summary": plan.summary if others else f"Change {_FIELD}",
            "differences": [*others, *rows],
            # Last, as in a create: they may need the new version of Kubernetes, or change an add-on.
            "stages": [*plan.stages, stage],
            "manifests": ManifestsState(failure=failure, untracked=untracked),
        }
    )


def _warn_of_inherited(inherited: Mapping[str, Comparison]) -> Iterator[str]:
    if missing := [name for name, found in inherited.items() if not found.exists]:
        yield (
            f"{_FIELD}: this creates {abbreviate_list(missing)}. An earlier release kept no list of what it "
            "applied; if you deleted an object on purpose, remove it from its file first"
        )
    kept = [f"{name} ({abbreviate_list(it.kept, _MAX_FIELDS)})" for name, it in inherited.items() if it.kept]
    if kept:
        yield (
            f"{_FIELD}: fields that may have been changed in the cluster keep their values, although their "
            f"files differ: {abbreviate_list(kept, _MAX_ROWS)}; change them with kubectl if the file is right"
        )


def _list_rows(
    objects: Mapping[str, Manifest], inventory: Inventory, inherited: Mapping[str, Comparison]
) -> list[Difference]:
    def describe(name: str) -> str:
        return "applied" if inventory.digests.get(name) else "not applied"

    def make_rows(cells: list[tuple[str, str, str]], effect: Effect) -> list[Difference]:
        more = [(f"{len(cells) - _MAX_ROWS} more", "-", "-")] if len(cells) > _MAX_ROWS else []
        return [
            Difference(field=f"{_FIELD}[{name}]", present=present, desired=desired, effect=effect)
            for name, present, desired in cells[:_MAX_ROWS] + more
        ]

    changed = []
    for name in select_changed(objects, inventory):
        if (found := inherited.get(name)) is None:
            changed.append((name, describe(name), "as in its file"))
        elif not found.exists:
            changed.append((name, "missing", "created"))
        elif found.changed:
            changed.append(
                (name, "differs", f"as in its file: {abbreviate_list(found.changed, _MAX_FIELDS)}")
            )
    unlisted = [
        (name, describe(name), "no longer listed; not deleted")
        for name in inventory.digests
        if name not in objects
    ]
    return [*make_rows(changed, Effect.ADDONS), *make_rows(unlisted, Effect.NOTHING)]


def _file_names(paths: Iterable[str]) -> list[str]:
    """Return the names without their folders, as a `Manifest` has them. A path may have backslashes."""
    return [PureWindowsPath(path).name for path in paths]
