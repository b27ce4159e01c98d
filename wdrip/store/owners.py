"""The owners of clusters, as recorded in the bucket.

An owner acquires an epoch by creating its object, which succeeds only once (`Bucket.create`).
"""

from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.models.base.stored import read_stored
from wdrip.models.cluster.owner import Owner


def find_owner(bucket: Bucket, uid: str) -> Owner | None:
    """Return the owner with the highest epoch. None for a cluster created before owners were recorded."""
    epochs = [names.owner_epoch(info.key) for info in bucket.list(names.owners_prefix(uid))]
    if not any(epochs):
        return None
    key = names.owner_key(uid, max(epochs))
    content = bucket.get_first(key)
    return None if content is None else read_stored(Owner, content, key)


def write_owner(bucket: Bucket, uid: str, owner: Owner) -> bool:
    """Record the owner of an epoch. Return False if that epoch already has an owner."""
    return bucket.create(names.owner_key(uid, owner.epoch), owner.model_dump_json().encode())


def remove_owners(bucket: Bucket, uid: str) -> None:
    """Delete the owner records of a deleted cluster.

    After a takeover the latest record remains, so that a previous owner cannot add the cluster to the index
    again.
    """
    keys = sorted(info.key for info in bucket.list(names.owners_prefix(uid)))
    was_taken_over = len(keys) > 1
    for key in keys[:-1] if was_taken_over else keys:
        bucket.delete(key)
