"""The owners of clusters, as recorded in the bucket.

An owner acquires an epoch by creating its object, which succeeds only once (`Bucket.create`). A
`SignedBucket` signs it, but `find_owner` does not verify that: an installation with another key must see it.
"""

from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.models.base.stored import read_stored
from wdrip.models.cluster.owner import Owner
from wdrip.models.cluster.record import ClusterRecord
from wdrip.security.signatures import remove_signature
from wdrip.store.keys.signed_lists import predates_signatures


def find_owner(bucket: Bucket, uid: str) -> Owner | None:
    """Return the owner with the highest epoch. None for a cluster created before owners were recorded."""
    epochs = [names.owner_epoch(info.key) for info in bucket.list(names.owners_prefix(uid))]
    if not any(epochs):
        return None
    key = names.owner_key(uid, max(epochs))
    content = bucket.get_first(key)
    return None if content is None else read_stored(Owner, remove_signature(content), key)


def find_later_epoch(bucket: Bucket, record: ClusterRecord) -> int:
    """Return the highest epoch after the record's whose owner is authentic, or 0 if there is none."""
    keys = (info.key for info in bucket.list(names.owners_prefix(record.uid)))
    for key in sorted(keys, key=names.owner_epoch, reverse=True):
        if names.owner_epoch(key) <= record.epoch:
            break
        if bucket.get(key) is not None or predates_signatures(bucket.provider, bucket, record.name):
            return names.owner_epoch(key)
    return 0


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
