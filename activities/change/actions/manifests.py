"""Plans and applies the changes of the user's manifests."""

from activities.api.session import cluster_api
from activities.create.manifests import apply_changed, compare_inherited, read_inventory, read_upload
from activities.support.clients import Clients
from wdrip.errors import InvalidInput, TemporaryError
from wdrip.models.change.plan import ChangePlan, ChangeRequest
from wdrip.models.cluster.record import ClusterRecord
from wdrip.planning.change.manifests import (
    index_objects,
    list_untracked,
    needs_comparison,
    select_inherited,
    with_manifests,
    without_files,
)


def plan_manifests(
    clients: Clients, record: ClusterRecord, request: ChangeRequest, plan: ChangePlan
) -> ChangePlan:
    """Return the plan with the request's changed manifests. Raises InvalidInput if they are missing."""
    if request.config is None or not needs_comparison(record, listed := request.config.addons.manifests):
        return plan
    reference = request.manifests_reference or ""
    if listed and not reference:
        return without_files(plan, record, listed)
    manifests = read_upload(clients, record, reference)
    if manifests is None:
        raise InvalidInput("addons.manifests", "the upload is not in the bucket", "repeat the command")
    objects = index_objects(manifests)
    try:
        with cluster_api(clients, record) as api:
            inventory = read_inventory(api)
            untracked = list_untracked(record, objects, lacks_inventory=not inventory.digests)
            inherited = {
                name: compare_inherited(api, objects[name])
                for name in select_inherited(objects, inventory, untracked)
            }
    except TemporaryError:
        # The rest of the change may be what repairs the API server, or the access to it.
        return with_manifests(plan, record, objects, None, {}, reference)
    return with_manifests(plan, record, objects, inventory, inherited, reference)


def update_manifests(clients: Clients, record: ClusterRecord) -> list[str]:
    """Apply the changed objects of the running stage, and return a message for those that were rejected."""
    stage = record.change.stage if record.change else None
    reference = stage.manifests_reference if stage else ""
    manifests = read_upload(clients, record, reference)
    with cluster_api(clients, record) as api:
        inventory = read_inventory(api)
        if manifests is None:
            # An attempt whose reply was lost has deleted the upload.
            is_done = inventory.upload == reference
            return inventory.failures if is_done else ["the upload has expired in the bucket"]
        objects = index_objects(manifests)
        inherited = select_inherited(objects, inventory, list_untracked(record, objects))
        failures = apply_changed(api, objects, inventory, reference, inherited)
    if reference:
        clients.bucket(record.provider).delete(reference)
    return failures
