"""The owners of clusters, as the bucket lists them.

An epoch is taken by creating its object, which succeeds once (`Bucket.create`).
"""

from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.models.base.stored import read_stored
from wdrip.models.cluster.owner import Owner


def find_owner(bucket: Bucket, uid: str) -> Owner | None:
    """Whoever has the highest epoch; None for a cluster that is older than owners."""
    epochs = [names.owner_epoch(each.key) for each in bucket.list(names.owners_prefix(uid))]
    if not any(epochs):
        return None
    key = names.owner_key(uid, max(epochs))
    content = bucket.get_first(key)
    return None if content is None else read_stored(Owner, content, key)


def write_owner(bucket: Bucket, uid: str, owner: Owner) -> bool:
    """Take the epoch; False when somebody has it already."""
    return bucket.create(names.owner_key(uid, owner.epoch), owner.model_dump_json().encode())


def remove_owners(bucket: Bucket, uid: str) -> None:
    """Forget who kept a deleted cluster.

    After a takeover the latest stays: a former owner that comes back must not list the cluster again.
    """
    keys = sorted(each.key for each in bucket.list(names.owners_prefix(uid)))
    for key in keys[:-1] or keys:
        bucket.delete(key)
