"""Installs the first objects of a new cluster: wdrip's CRDs, its default objects and the user's manifests."""

import time
from datetime import UTC, datetime

from temporalio import activity

from activities.api.session import await_node, cluster_api
from activities.support.clients import ActivityGroup
from activities.support.waiting import Pending, deadline, pause, wait_for
from activities.tasks import ManifestsTask, NodeTask
from wdrip.clients.errors import NotFoundError
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.api import resources
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.manifests import Manifest, unpack_manifests
from wdrip.security.encryption import decrypt_object, load_key

MAX_STALL_SECONDS = 60.0
"""How long to retry objects whose kind, namespace or webhook is missing, while no other object succeeds."""
_FIELD_MANAGER = "wdrip-manifests"
"""A separate field manager, or a manifest that sets one field of an add-on would remove wdrip's fields."""
_RETRY_SECONDS = 1.0
_MAX_LISTED = 5
"""How many rejected objects the notes list."""


class Kubernetes(ActivityGroup):
    @activity.defn(no_thread_cancel_exception=True)
    def await_node_ready(self, task: NodeTask) -> None:
        """Wait until the machine's Node is Ready, as a user sees it through the load balancer."""
        with cluster_api(self._clients, task.record) as api:
            await_node(api, task.machine.node_name)

    @activity.defn(no_thread_cancel_exception=True)
    def create_default_objects(self, record: ClusterRecord) -> None:
        """Install the CRDs, and create the default MasterSet and NodePool unless they exist."""
        with cluster_api(self._clients, record) as api:
            install_crds(api)
            api.create_if_missing("mastersets", resources.master_set())
            api.create_if_missing("nodepools", resources.default_node_pool())


def install_crds(api: ClusterApi) -> None:
    """Create or update the MasterSet and NodePool CRDs, and wait until they are served."""
    crds = (resources.master_set_crd(), resources.node_pool_crd())
    for crd in crds:
        api.apply_crd(crd)

    def check_established() -> bool | Pending:
        crd_names = [crd["metadata"]["name"] for crd in crds]
        missing = [name for name in crd_names if not api.is_established(name)]
        return not missing or Pending(seen=f"not served yet: {', '.join(missing)}")

    wait_for("MasterSet and NodePool to be served", check_established, "check the API server's log")


class Manifests(ActivityGroup):
    @activity.defn(no_thread_cancel_exception=True)
    def apply_manifests(self, task: ManifestsTask) -> list[str]:
        """Apply every object that the API server accepts, and return notes on the others.

        Raises PermanentError if the uploaded manifests are gone from the bucket.
        """
        manifests = self._read(task)
        with cluster_api(self._clients, task.record) as api:
            rejected = _apply_all(api, manifests)
        notes = [f"addons.manifests: {message}" for message in rejected[:_MAX_LISTED]]
        if len(rejected) > _MAX_LISTED:
            notes.append(f"addons.manifests: and {len(rejected) - _MAX_LISTED} more not applied")
        return notes

    def _read(self, task: ManifestsTask) -> list[Manifest]:
        if not task.reference:
            return [Manifest(file="the request", content=content) for content in task.objects]
        encrypted = self._clients.bucket(task.record.provider).get(task.reference)
        if encrypted is None:
            raise PermanentError("the uploaded manifests are gone from the bucket; create the cluster again")
        key = load_key(self._clients.provider(task.record.provider))
        return unpack_manifests(decrypt_object(encrypted, key, task.reference))


def _apply_all(api: ClusterApi, manifests: list[Manifest]) -> list[str]:
    """Apply the objects in rounds, because some depend on others. Return a message for each failure."""
    rejected: list[str] = []
    waiting = manifests
    last_progress = time.monotonic()
    while waiting:
        failed = []
        for manifest in waiting:
            try:
                api.apply(manifest.content, _FIELD_MANAGER)
            except (NotFoundError, TemporaryError) as error:
                failed.append((manifest, str(error)))
            except PermanentError as error:
                rejected.append(f"{manifest.description}: {error}")
        now = time.monotonic()
        if len(failed) < len(waiting):
            last_progress = now
        is_stalled = now - last_progress > MAX_STALL_SECONDS
        if failed and (is_stalled or datetime.now(UTC) >= deadline()):
            return [*rejected, *(f"{manifest.description}: {error_text}" for manifest, error_text in failed)]
        waiting = [manifest for manifest, _ in failed]
        if waiting:
            manifest, error_text = failed[0]
            activity.heartbeat(
                Pending(seen=f"{len(waiting)} left, waiting for {manifest.description}: {error_text}")
            )
            pause(_RETRY_SECONDS)
    return rejected
