"""Applies the user's manifests, for a create and for a change, and maintains their inventory."""

import base64
import gzip
import time
from collections.abc import Collection, Mapping
from datetime import UTC, datetime

from temporalio import activity

from activities.support.clients import Clients
from activities.support.waiting import Pending, deadline, pause
from wdrip import names
from wdrip.clients.errors import NotFoundError
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.errors import PermanentError, TemporaryError, UnreachableError, WdripError
from wdrip.models.change_state.manifests import Inventory
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.manifests import Manifest, unpack_manifests
from wdrip.planning.change.inherited_objects import Comparison, keep_edits, list_changed_fields
from wdrip.planning.change.manifests import digest_of, select_changed
from wdrip.security.encryption import decrypt_object, load_key

MAX_STALL_SECONDS = 60.0
"""How long to retry objects whose kind, namespace or webhook is missing, while no other object succeeds."""
_FIELD_MANAGER = "wdrip-manifests"
"""A separate field manager, or a manifest that sets one field of an add-on would remove wdrip's fields."""
_INVENTORY = "wdrip-manifests"
"""A Secret in kube-system. The digest of a user's Secret would let anyone test guesses of its value."""
_RETRY_SECONDS = 1.0
_MAX_LISTED = 5


def read_upload(clients: Clients, record: ClusterRecord, reference: str) -> list[Manifest] | None:
    """Return the manifests that a command has uploaded; None if they are gone."""
    if not reference:
        return []
    is_upload = reference.startswith(names.TRANSIT_PREFIX)
    encrypted = clients.bucket(record.provider).get(reference) if is_upload else None
    if encrypted is None:
        return None
    return unpack_manifests(decrypt_object(encrypted, load_key(clients.provider(record.provider)), reference))


def read_inventory(api: ClusterApi) -> Inventory:
    """Return the cluster's inventory; an empty one if it is missing or damaged."""
    secret = api.system_object("secrets", _INVENTORY) or {}
    try:
        return Inventory.model_validate_json(gzip.decompress(base64.b64decode(secret["data"]["inventory"])))
    except (KeyError, ValueError, OSError, EOFError):
        return Inventory()


def compare_inherited(api: ClusterApi, manifest: Manifest) -> Comparison:
    """Find out by a dry run what `apply_changed` would do to an inherited object."""
    if (live := api.find_applied(manifest.content)) is None:
        return Comparison(exists=False)
    merged, kept = keep_edits(manifest.content, live, _FIELD_MANAGER, api.minor_version)
    try:
        result = api.apply_without_force(merged, _FIELD_MANAGER, dry_run=True)
    except UnreachableError:
        raise
    except WdripError:
        # It may need another object of the files. If it is invalid, the stage reports why.
        return Comparison(exists=True, changed=("unknown fields, because a dry run failed",), kept=kept)
    return Comparison(exists=True, changed=tuple(list_changed_fields(live, result)), kept=kept)


def apply_changed(
    api: ClusterApi,
    objects: Mapping[str, Manifest],
    inventory: Inventory,
    upload: str = "",
    inherited: Collection[str] = (),
) -> list[str]:
    """Apply the objects that differ from the inventory, and update it. Return messages on the failures.

    inherited: the objects that keep their edits in the cluster, because their files may be unchanged.
    """
    rejected = _apply_all(api, select_changed(objects, inventory), inherited)
    failures = [f"{objects[name].description}: {why}" for name, why in list(rejected.items())[:_MAX_LISTED]]
    if len(rejected) > _MAX_LISTED:
        failures.append(f"and {len(rejected) - _MAX_LISTED} more")
    digests = {name: "" if name in rejected else digest_of(manifest) for name, manifest in objects.items()}
    still_inherited = [name for name in rejected if name in inherited]
    inventory = Inventory(digests=digests, inherited=still_inherited, upload=upload, failures=failures)
    content = inventory.model_dump_json().encode()
    secret = {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": _INVENTORY, "namespace": "kube-system"},
        "data": {"inventory": base64.b64encode(gzip.compress(content, mtime=0)).decode()},
    }
    try:
        api.apply(secret)
    except WdripError as error:
        # A webhook of these manifests may reject Secrets until its pods run. That must not undo a create.
        activity.logger.warning("the next change applies the manifests again: %s", error)
    return failures


def _apply_all(
    api: ClusterApi, objects: Mapping[str, Manifest], inherited: Collection[str]
) -> dict[str, str]:
    """Apply the objects in rounds, because some depend on others. Return why each of the others failed."""
    rejected: dict[str, str] = {}
    waiting = list(objects)
    last_progress = time.monotonic()
    while waiting:
        failed = {}
        for name in waiting:
            try:
                _apply(api, objects[name], keeps_edits=name in inherited)
            except (NotFoundError, TemporaryError) as error:
                failed[name] = _describe_error(objects[name], error)
            except PermanentError as error:
                rejected[name] = _describe_error(objects[name], error)
        now = time.monotonic()
        if len(failed) < len(waiting):
            last_progress = now
        is_stalled = now - last_progress > MAX_STALL_SECONDS
        if failed and (is_stalled or datetime.now(UTC) >= deadline()):
            return rejected | failed
        waiting = list(failed)
        if waiting:
            first = f"{objects[waiting[0]].description}: {failed[waiting[0]]}"
            activity.heartbeat(Pending(seen=f"{len(waiting)} left, waiting for {first}"))
            pause(_RETRY_SECONDS)
    return rejected


def _apply(api: ClusterApi, manifest: Manifest, *, keeps_edits: bool) -> None:
    if keeps_edits and (live := api.find_applied(manifest.content)):
        merged, _ = keep_edits(manifest.content, live, _FIELD_MANAGER, api.minor_version)
        api.apply_without_force(merged, _FIELD_MANAGER)
    else:
        api.apply(manifest.content, _FIELD_MANAGER)


def _describe_error(manifest: Manifest, error: WdripError) -> str:
    """Return the API server's message, unless it may quote the value of a Secret."""
    if manifest.content["kind"] == "Secret" and not isinstance(error, NotFoundError):
        return "rejected; `kubectl apply --server-side --dry-run=server` shows why"
    return str(error)
