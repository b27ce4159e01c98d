"""A person's own add-ons, applied to the new cluster once."""

import time
from datetime import UTC, datetime

from temporalio import activity

from activities.api.session import cluster_api
from activities.support.clients import Clients
from activities.support.waiting import Pending, deadline, pause
from activities.tasks import ManifestsTask
from wdrip.clients.errors import NotFoundError
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.config.manifests import Manifest, unpack_manifests
from wdrip.security.encryption import decrypt_object, load_key

MAX_STALL_SECONDS = 60.0
"""How long an object may lack its kind, its namespace or a webhook while no other one succeeds."""
_MANAGER = "wdrip-manifests"
"""Not wdrip's own field manager: a manifest that changes one field of an add-on would remove the others."""
_BETWEEN = 1.0
_MOST_NAMED = 5
"""Objects that the notes name, each with its reason."""


class Manifests:
    """Applies them through the public endpoint."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @activity.defn(no_thread_cancel_exception=True)
    def apply_manifests(self, task: ManifestsTask) -> list[str]:
        """Apply every object that the API server accepts; returns a note for each that it rejects.

        Raises PermanentError when the manifests are no longer in transit.
        """
        record = task.record
        sealed = self._clients.bucket(record.provider).get(task.reference)
        if sealed is None:
            raise PermanentError("the manifests are no longer in transit; create the cluster again")
        key = load_key(self._clients.provider(record.provider))
        manifests = unpack_manifests(decrypt_object(sealed, key, task.reference))
        with cluster_api(self._clients, record) as api:
            rejected = _applied(api, manifests)
        notes = [f"addons.manifests: {each}" for each in rejected[:_MOST_NAMED]]
        if len(rejected) > _MOST_NAMED:
            notes.append(f"addons.manifests: {len(rejected) - _MOST_NAMED} more objects were not applied")
        return notes


def _applied(api: ClusterApi, manifests: list[Manifest]) -> list[str]:
    """Apply them, in several rounds since some need others; returns what was not applied and why."""
    rejected: list[str] = []
    waiting = [(each, "") for each in manifests]
    progress = time.monotonic()
    while waiting:
        left = []
        for manifest, _ in waiting:
            try:
                api.apply(manifest.content, _MANAGER)
            except (NotFoundError, TemporaryError) as error:
                left.append((manifest, str(error)))
            except PermanentError as error:
                rejected.append(f"{manifest.description}: {error}")
        now = time.monotonic()
        if len(left) < len(waiting):
            progress = now
        if left and (now - progress > MAX_STALL_SECONDS or datetime.now(UTC) >= deadline()):
            return [*rejected, *(f"{each.description}: {why}" for each, why in left)]
        waiting = left
        if waiting:
            manifest, why = waiting[0]
            activity.heartbeat(
                Pending(seen=f"{len(waiting)} objects wait, first {manifest.description}: {why}")
            )
            pause(_BETWEEN)
    return rejected
