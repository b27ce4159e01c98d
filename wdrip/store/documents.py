"""Reads a document whose absence would decide something."""

from wdrip.clients.oss import Bucket
from wdrip.models.base.stored import NotUnderstoodError


def read_document(bucket: Bucket, key: str) -> bytes | None:
    """Return the document; None only if the bucket has no such object.

    Raises NotUnderstoodError if it exists, but a `SignedBucket` does not return it.
    """
    content = bucket.get(key)
    if content is not None or bucket.head(key) is None:
        return content
    # It may have been written between the two requests.
    if (content := bucket.get(key)) is None:
        raise NotUnderstoodError(
            f"{key} is not signed with your encryption key: it is forged or damaged, or the key file lacks "
            "the key that signed it"
        )
    return content
