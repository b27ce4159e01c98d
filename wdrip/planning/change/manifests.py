"""Decides which of the user's manifests a change applies."""

import hashlib
import json
from collections.abc import Collection, Iterable, Mapping
from pathlib import PureWindowsPath

from wdrip.errors import InvalidInput
from wdrip.models.base.text import abbreviate_list
from wdrip.models.change.plan import ChangePlan, Difference, Effect
from wdrip.models.change_state.change import ChangeStage, StageKind
from wdrip.models.change_state.manifests import Inventory, ManifestsState
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.manifests import Manifest

_FIELD = "addons.manifests"
_MAX_ROWS = 100
"""For each kind of difference, because a plan is one payload in Temporal."""


def index_objects(manifests: Iterable[Manifest], untracked: Collection[str] = ()) -> dict[str, Manifest]:
    """Return the objects of the tracked files by identity, e.g. `Deployment.apps kube-system/ccm`."""
    objects = {}
    for manifest in manifests:
        content, metadata = manifest.content, manifest.content["metadata"]
        kind = ".".join(filter(None, (content["kind"], content["apiVersion"].rpartition("/")[0])))
        where = f"{metadata['namespace']}/" if metadata.get("namespace") else ""
        if manifest.file not in untracked:
            objects[f"{kind} {where}{metadata['name']}"] = manifest
    return objects


def digest_of(manifest: Manifest) -> str:
    return hashlib.sha256(json.dumps(manifest.content, sort_keys=True).encode()).hexdigest()[:32]


def select_changed(objects: Mapping[str, Manifest], inventory: Inventory) -> dict[str, Manifest]:
    """Return the objects that are new, were edited in their file, or have not been accepted."""
    return {name: one for name, one in objects.items() if inventory.digests.get(name) != digest_of(one)}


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
    manifests: list[Manifest],
    inventory: Inventory | None,
    reference: str,
) -> ChangePlan:
    """Return the plan with a row for each changed object, and with the stage that applies them.

    inventory: None if it could not be read. The stage then compares the objects when it runs.
    reference: the bucket key of `manifests`.
    """
    state = record.manifests or ManifestsState(untracked=_file_names(record.config.addons.manifests))
    untracked = sorted({manifest.file for manifest in manifests}.intersection(state.untracked))
    warnings = list(plan.warnings)
    if untracked:
        # Applying them could revert edits and deletions in the cluster, although no file has changed.
        warnings.append(
            f"{_FIELD}: an earlier release applied {abbreviate_list(untracked)} and kept no copy, so edits "
            "are not detected; rename a file to apply all of its objects now, and its edits from then on"
        )
    objects = index_objects(manifests, untracked)
    rows = [] if inventory is None else _list_rows(objects, inventory)
    is_unknown = inventory is None and (bool(objects) or not untracked)
    if is_unknown:
        warnings.append(f"{_FIELD}: the API server does not answer, so the changed objects are not shown")
    plan = plan.model_copy(update={"warnings": warnings})
    if not (rows or state.failure or is_unknown):
        return plan
    stage = ChangeStage(
        kind=StageKind.APPLY_MANIFESTS, title="Apply the changed manifests", manifests_reference=reference
    )
    others = [row for row in plan.differences if row.field != _FIELD]
    return plan.model_copy(
        update={
            "summary": plan.summary if others else f"Change {_FIELD}",
            "differences": [*others, *rows],
            # Last, as in a create: they may need the new version of Kubernetes, or change an add-on.
            "stages": [*plan.stages, stage],
            "manifests": ManifestsState(failure=state.failure, untracked=untracked),
        }
    )


def _list_rows(objects: Mapping[str, Manifest], inventory: Inventory) -> list[Difference]:
    def describe(name: str) -> str:
        return "applied" if inventory.digests.get(name) else "not applied"

    def make_rows(names: list[str], desired: str, effect: Effect) -> list[Difference]:
        shown = [(name, describe(name)) for name in names[:_MAX_ROWS]]
        if len(names) > _MAX_ROWS:
            shown.append((f"{len(names) - _MAX_ROWS} more", "-"))
        return [
            Difference(field=f"{_FIELD}[{name}]", present=present, desired=desired, effect=effect)
            for name, present in shown
        ]

    unlisted = [name for name in inventory.digests if name not in objects]
    return [
        *make_rows(list(select_changed(objects, inventory)), "as in its file", Effect.ADDONS),
        *make_rows(unlisted, "no longer listed; not deleted", Effect.NOTHING),
    ]


def _file_names(paths: Iterable[str]) -> list[str]:
    """Return the names without their folders, as a `Manifest` has them. A path may have backslashes."""
    return [PureWindowsPath(path).name for path in paths]
