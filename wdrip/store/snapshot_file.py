"""Appends changes to a snapshot file, on a computer that has no etcd to replay them.

A snapshot is a bbolt database followed by its sha256. Its bucket `key` is a B+ tree that is sorted by
revision, so later changes are new leaves at the right end. The branches above the leaves are rewritten.
etcd stores no list of free pages, and finds the replaced ones when it opens the file.
"""

import hashlib
import struct
from collections.abc import Iterable, Iterator, Sequence
from io import BufferedRandom
from itertools import groupby, pairwise
from math import ceil
from pathlib import Path
from typing import NamedTuple

from wdrip.errors import PermanentError
from wdrip.store.replay import KeyChange

_PAGE = struct.Struct("<QHHI")
"""A page's id, kind, number of elements, and number of overflow pages."""
_BRANCH_ELEMENT = struct.Struct("<IIQ")
"""The key's offset from the element, its size, and the child page."""
_LEAF_ELEMENT = struct.Struct("<IIII")
"""Flags, the key's offset from the element, its size, and the size of the value that follows it."""
_BUCKET = struct.Struct("<QQ")
"""The root page and a sequence number. If the root is 0, the bucket's only page follows inline."""
_META = struct.Struct("<IIIIQQQQQ")

_BRANCH_PAGE, _LEAF_PAGE, _META_PAGE = 1, 2, 4
_MAGIC, _VERSION = 0xED0CDAED, 2
_NO_FREELIST = 2**64 - 1
_CHILDREN_PER_BRANCH = 100
_PAGES_PER_LEAF = 4


class _Meta(NamedTuple):
    magic: int
    version: int
    page_size: int
    flags: int
    root: int
    sequence: int
    freelist: int
    pages: int
    transaction: int


class _Item(NamedTuple):
    key: bytes
    value: bytes
    flags: int = 0


class _Child(NamedTuple):
    first_key: bytes
    page: int


def append_changes(path: Path, changes: Iterable[KeyChange]) -> None:
    """Add changes to the snapshot. They must be newer than the snapshot, and sorted by revision.

    Each keeps its revision. Raises PermanentError if the file has an unknown format.
    """
    with path.open("r+b") as file:
        database = _Database(file)
        buckets = {
            item.key: item
            for leaf in database.list_leaves(database.meta.root)
            for item in _parse_leaf(database.read_page(leaf.page))
        }
        keys = buckets[b"key"]
        root, sequence = _BUCKET.unpack_from(keys.value)
        if root:
            leaves = list(database.list_leaves(root))
        else:
            # A small bucket is stored inline, so its items first need pages of their own.
            leaves = list(database.write_leaves(_parse_leaf(keys.value[_BUCKET.size :])))
        leaves += database.write_leaves(_encode_changes(changes))
        if leaves:
            buckets[keys.key] = keys._replace(value=_BUCKET.pack(database.write_branches(leaves), sequence))
        # The tree that lists the buckets is rewritten too, because it holds the root of the bucket `key`.
        bucket_leaves = list(database.write_leaves(buckets.values()))
        database.commit(database.write_branches(bucket_leaves))


class _Database:
    """Reads the pages of a bbolt file, and adds new ones at its end."""

    def __init__(self, file: BufferedRandom) -> None:
        self._file = file
        # Of a snapshot's two meta pages, the first is the current one.
        header = file.read(_PAGE.size + _META.size).ljust(_PAGE.size + _META.size)
        self.meta = _Meta._make(_META.unpack_from(header, _PAGE.size))
        if (self.meta.magic, self.meta.version) != (_MAGIC, _VERSION):
            raise PermanentError("the snapshot has an unknown format; download it without --at")
        self._next_page = self.meta.pages

    def read_page(self, page: int) -> bytes:
        self._file.seek(page * self.meta.page_size)
        first = self._file.read(self.meta.page_size)
        *_, overflow = _PAGE.unpack_from(first)
        return first + self._file.read(overflow * self.meta.page_size)

    def list_leaves(self, page: int) -> Iterator[_Child]:
        """Yield the leaves of the tree below a page, from left to right, unless they are empty."""
        content = self.read_page(page)
        _, kind, count, _ = _PAGE.unpack_from(content)
        if kind == _BRANCH_PAGE:
            elements = content[_PAGE.size : _PAGE.size + count * _BRANCH_ELEMENT.size]
            for _, _, child in _BRANCH_ELEMENT.iter_unpack(elements):
                yield from self.list_leaves(child)
        elif count:
            yield _Child(next(_parse_leaf(content)).key, page)

    def write_leaves(self, items: Iterable[_Item]) -> Iterator[_Child]:
        """Pack the items into new leaf pages, and yield the first key and the page id of each."""
        group, used = list[_Item](), _PAGE.size
        for item in items:
            size = _LEAF_ELEMENT.size + len(item.key) + len(item.value)
            if group and used + size > _PAGES_PER_LEAF * self.meta.page_size:
                yield self._write_leaf(group)
                group, used = [], _PAGE.size
            group.append(item)
            used += size
        if group:
            yield self._write_leaf(group)

    def write_branches(self, level: Sequence[_Child]) -> int:
        """Write a tree above these pages, and return its root."""
        while len(level) > 1:
            # The children are spread evenly, because a branch needs at least two.
            count = ceil(len(level) / _CHILDREN_PER_BRANCH)
            bounds = [len(level) * number // count for number in range(count + 1)]
            level = [self._write_branch(level[start:end]) for start, end in pairwise(bounds)]
        return level[0].page

    def commit(self, root: int) -> None:
        """Write both meta pages, and the hash at the end of the file."""
        meta = _META.pack(*self.meta._replace(root=root, freelist=_NO_FREELIST, pages=self._next_page))
        for page in (0, 1):
            self._file.seek(page * self.meta.page_size)
            self._file.write(_PAGE.pack(page, _META_PAGE, 0, 0) + meta + struct.pack("<Q", _fnv1a(meta)))
        self._file.truncate(self._next_page * self.meta.page_size)
        self._file.seek(0)
        self._file.write(hashlib.file_digest(self._file, "sha256").digest())

    def _write_leaf(self, items: Sequence[_Item]) -> _Child:
        """Write a leaf page: a header per item, then keys and values. Offsets count from each header."""
        elements, data = bytearray(), bytearray()
        for number, item in enumerate(items):
            offset = (len(items) - number) * _LEAF_ELEMENT.size + len(data)
            elements += _LEAF_ELEMENT.pack(item.flags, offset, len(item.key), len(item.value))
            data += item.key + item.value
        return _Child(items[0].key, self._write_page(_LEAF_PAGE, len(items), elements + data))

    def _write_branch(self, children: Sequence[_Child]) -> _Child:
        """Write a branch page: a header per child, then the keys. Offsets count from each header."""
        elements, data = bytearray(), bytearray()
        for number, child in enumerate(children):
            offset = (len(children) - number) * _BRANCH_ELEMENT.size + len(data)
            elements += _BRANCH_ELEMENT.pack(offset, len(child.first_key), child.page)
            data += child.first_key
        return _Child(children[0].first_key, self._write_page(_BRANCH_PAGE, len(children), elements + data))

    def _write_page(self, kind: int, count: int, body: bytearray) -> int:
        """Append a page, with overflow pages if the body needs them, and return its id."""
        page, size = self._next_page, self.meta.page_size
        pages = ceil((_PAGE.size + len(body)) / size)
        self._file.seek(page * size)
        self._file.write((_PAGE.pack(page, kind, count, pages - 1) + body).ljust(pages * size, b"\0"))
        self._next_page += pages
        return page


def _parse_leaf(content: bytes) -> Iterator[_Item]:
    _, _, count, _ = _PAGE.unpack_from(content)
    for number in range(count):
        element = _PAGE.size + number * _LEAF_ELEMENT.size
        flags, offset, key_size, value_size = _LEAF_ELEMENT.unpack_from(content, element)
        value_start = element + offset + key_size
        yield _Item(
            content[element + offset : value_start], content[value_start : value_start + value_size], flags
        )


def _encode_changes(changes: Iterable[KeyChange]) -> Iterator[_Item]:
    """Yield the changes as etcd stores them: the revision is the key, and a KeyValue message the value."""
    for revision, transaction in groupby(changes, lambda change: change.revision):
        for number, change in enumerate(transaction):
            key = struct.pack(">QcQ", revision, b"_", number)
            if change.value is None:
                # The suffix marks a tombstone.
                yield _Item(key + b"t", _encode_message(change.key))
            else:
                # Deltas lack a key's version, which counts its changes. Kubernetes' objects do not use it.
                yield _Item(
                    key, _encode_message(change.key, change.create_revision, revision, 1, change.value)
                )


def _encode_message(*fields: bytes | int) -> bytes:
    """Encode a protobuf message whose fields are numbered from 1."""
    return b"".join(
        # A tag's low three bits are the wire type: 0 for an integer, 2 for bytes with a length.
        _varint(number << 3) + _varint(field)
        if isinstance(field, int)
        else _varint(number << 3 | 2) + _varint(len(field)) + field
        for number, field in enumerate(fields, 1)
    )


def _varint(number: int) -> bytes:
    """Encode a protobuf varint: 7 bits per byte, lowest first, with the top bit set if more bytes follow."""
    rest, low = divmod(number, 0x80)
    return bytes([low | 0x80]) + _varint(rest) if rest else bytes([low])


def _fnv1a(content: bytes) -> int:
    checksum = 0xCBF29CE484222325
    for byte in content:
        checksum = (checksum ^ byte) * 0x100000001B3 % 2**64
    return checksum
