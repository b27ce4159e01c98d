"""Stores lists of any length in the bucket, in encrypted parts so that no whole list is ever in memory."""

import gzip
from collections.abc import Iterable, Iterator
from typing import TypeVar

from pydantic import BaseModel

from wdrip.clients.oss import Bucket
from wdrip.errors import PermanentError
from wdrip.models.objects.reports import StoredList
from wdrip.security.encryption import decrypt_object, encrypt_object
from wdrip.security.key_file import MasterKey

PART_ITEMS = 500
PART_BYTES = 2**20

Item = TypeVar("Item", bound=BaseModel)


class StoredLists:
    def __init__(self, bucket: Bucket, key: MasterKey) -> None:
        self._bucket, self._key = bucket, key

    def write(self, prefix: str, items: Iterable[BaseModel]) -> StoredList:
        parts = 0
        for lines in _split(map(_serialize, items)):
            self._put(prefix, parts, lines)
            parts += 1
        return StoredList(prefix=prefix, parts=parts)

    def write_part(self, prefix: str, number: int, items: Iterable[BaseModel]) -> None:
        self._put(prefix, number, map(_serialize, items))

    def read(self, stored: StoredList, model: type[Item]) -> Iterator[Item]:
        """Yield the items of a stored list. Raises PermanentError if a part is missing."""
        for number in range(stored.parts):
            yield from self.read_part(stored.prefix, number, model)

    def read_part(self, prefix: str, number: int, model: type[Item]) -> list[Item]:
        items = self.find_part(prefix, number, model)
        if items is None:
            url = f"oss://{self._bucket.name}/{_part_key(prefix, number)}"
            raise PermanentError(f"{url} has expired or was deleted; repeat the command")
        return items

    def find_part(self, prefix: str, number: int, model: type[Item]) -> list[Item] | None:
        key = _part_key(prefix, number)
        encrypted = self._bucket.get(key)
        if encrypted is None:
            return None
        lines = gzip.decompress(decrypt_object(encrypted, self._key, key)).splitlines()
        return [model.model_validate_json(line) for line in lines]

    def _put(self, prefix: str, number: int, lines: Iterable[bytes]) -> None:
        key = _part_key(prefix, number)
        self._bucket.put(key, encrypt_object(gzip.compress(b"\n".join(lines), 1), self._key, key))


def _part_key(prefix: str, number: int) -> str:
    return f"{prefix}{number:06d}"


def _serialize(item: BaseModel) -> bytes:
    return item.model_dump_json(exclude_defaults=True).encode()


def _split(lines: Iterable[bytes]) -> Iterator[list[bytes]]:
    """Group the lines into parts. A part ends when it reaches PART_ITEMS lines or PART_BYTES."""
    part, size = list[bytes](), 0
    for line in lines:
        part.append(line)
        size += len(line)
        if len(part) == PART_ITEMS or size >= PART_BYTES:
            yield part
            part, size = [], 0
    if part:
        yield part
