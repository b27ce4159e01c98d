"""Reads the unsigned record that a failed create of wdrip 0.6.0 or earlier has left, for its delete.

Without secrets, nothing in the bucket shows whether that record is forged. Only the cloud's tags can.
"""

from activities.support.clients import Clients
from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.errors import InvalidInput
from wdrip.models.base.stored import read_stored
from wdrip.models.cluster.record import ClusterKey, ClusterRecord, Phase
from wdrip.security.encryption import load_key
from wdrip.security.signatures import remove_signature
from wdrip.store.keys.signing_mark import find_mark

_UNFINISHED = (Phase.CREATING, Phase.FAILED, Phase.DELETING)


def read_failed_create(clients: Clients, cluster: ClusterKey) -> ClusterRecord | None:
    """Return a Failed record that names no resource, so that a delete finds them by their tags alone.

    None unless the name has a record of an unfinished create or delete, and no secrets, not even in a backup.
    Raises InvalidInput if no resource of that name has the record's uid.
    """
    bucket, key = clients.bucket(cluster.provider), names.cluster_key(cluster.name)
    if bucket.head(key) is None:
        return None
    provider = clients.provider(cluster.provider)
    content = Bucket(provider).get(key)
    if content is None or find_mark(bucket, cluster.name, load_key(provider)) is not None:
        return None
    stored = read_stored(ClusterRecord, remove_signature(content), key)
    if stored.phase not in _UNFINISHED or (stored.name, stored.uid) != (cluster.name, cluster.uid):
        return None
    # A delete also removes what has only the uid, so that must not be the uid of another cluster.
    if not _has_resources(clients, cluster):
        raise InvalidInput(
            "--name",
            f"the record of {cluster.name} is not signed, and no stack or machine of that name belongs to it",
            f"there is nothing else to remove, so delete oss://{bucket.name}/{key}",
        )
    kept = ("name", "uid", "epoch", "region", "config", "asked", "created", "updated")
    fields = {name: getattr(stored, name) for name in kept}
    return ClusterRecord(**fields, provider=cluster.provider, phase=Phase.FAILED)


def _has_resources(clients: Clients, cluster: ClusterKey) -> bool:
    ros = clients.ros(cluster.provider)
    stack_id = ros.find_stack(names.stack_name(cluster.name))
    stack = ros.stack(stack_id) if stack_id else None
    if stack is not None and stack.tags.get(names.TAG_CLUSTER_UID) == cluster.uid:
        return True
    tags = {names.TAG_CLUSTER: cluster.name, names.TAG_CLUSTER_UID: cluster.uid}
    return bool(clients.ecs(cluster.provider).instances(tags=tags))
