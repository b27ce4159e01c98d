"""`wdrip key`: the encryption key that protects the secrets of a bucket's clusters and backups."""

import asyncio
import os
import sys
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from starters.runtime.advice import add_context
from starters.runtime.logging import log
from starters.runtime.run import DONE, FAILED, make_main, print_error
from starters.shared.options import Seconds, context_option, output_option
from starters.view.documents import TABLES, format_document
from starters.view.tables import table
from wdrip.errors import InvalidInput, PermanentError, WdripError
from wdrip.models.base.files.paths import expand_argument, unwritable_error
from wdrip.process_exit import exit_process

if TYPE_CHECKING:
    from wdrip.clients.oss import Bucket
    from wdrip.models.config.provider import Provider, WdripConfig
    from wdrip.models.keys import KeyIndex
    from wdrip.security.key_file import MasterKey
    from wdrip.store.keys.rotation import ReencryptionResult

_MAX_LINES = 10
"""How many objects a message lists."""


@click.group(name="key")
@context_option
def command() -> None:
    """Create, save, verify and rotate the encryption key. Without it no cluster can be recovered."""


@command.command(name="create", short_help="create the key of a new bucket")
@click.option("--replace", is_flag=True, help="Replace a lost key that has not encrypted anything.")
@context_option
def create(replace: bool) -> None:
    """Create the key file (`encryptionKeyFile`) and record its fingerprint in the bucket.

    An existing file is never overwritten: a bucket without a key adopts the one in that file.
    """
    from wdrip.models.keys import KeyIndex
    from wdrip.security.encryption import generate_key_file, load_key
    from wdrip.security.key_file import is_missing
    from wdrip.store.keys import master_key
    from wdrip.store.keys.index import update_index

    _, provider, bucket = _open_bucket()
    path = provider.encryption_key_file
    if not is_missing(path):
        load_key(provider)  # Raises for a damaged file, before anything changes.
    elif not replace:
        master_key.require_bucket_without_key(path, bucket)
    if replace and (encrypted := master_key.list_encrypted_objects(bucket)):
        problem = f"bucket {bucket.name} has secrets that a new key cannot decrypt, such as {encrypted[0]}"
        remedy = (
            f"restore the saved key file if {path} lacks the bucket's key; then `wdrip key rotate` replaces "
            "that key"
        )
        raise InvalidInput("--replace", problem, remedy)
    bucket.ensure()
    if created := generate_key_file(path):
        _advise(master_key.creation_notice(path))
    if replace:
        update_index(bucket, lambda _: KeyIndex.of([load_key(provider).id]))
    fingerprint = master_key.load_active_key(provider, bucket).id
    print(
        f"bucket {bucket.name} uses key {fingerprint}" + ("" if created else f" of the existing file {path}")
    )


@command.command(name="show", short_help="compare the key file with the bucket")
@output_option()
@context_option
def show(output: str) -> None:
    """Show the fingerprints of the keys in the key file and in the bucket; never a key itself.

    The exit code is 2 if the file is missing or damaged, or lacks the bucket's active key.
    """
    from wdrip.models.keys import KeyIndex
    from wdrip.security.encryption import load_key
    from wdrip.store.keys.index import key_reminders
    from wdrip.store.keys.master_key import require_active_key, resolve_key_index
    from wdrip.store.keys.wrapped import list_holders

    _, provider, bucket = _open_bucket()
    path, index = provider.encryption_key_file, resolve_key_index(bucket)
    in_file: list[str] = []
    problem: InvalidInput | None = None
    try:
        keys = load_key(provider)
        in_file = keys.ids
        if index is not None:
            require_active_key(keys, index, path, bucket.name)
    except InvalidInput as error:
        if index is None:
            raise _suggest_create(error, path) from None
        # Show the bucket's keys first: they tell the user which file to look for.
        problem = error
    in_bucket = {key.fingerprint: key for key in (index or KeyIndex()).keys}
    holders = list_holders(bucket)
    wrapped_for = {
        fingerprint: [name for name, holder in holders.items() if fingerprint in holder.fingerprints]
        for fingerprint in (*in_bucket, *in_file)
    }
    rows = [
        {
            "fingerprint": fingerprint,
            "state": str(key.state) if (key := in_bucket.get(fingerprint)) else "unused",
            "inFile": fingerprint in in_file,
            "verifiedAt": f"{key.verified_at:%Y-%m-%dT%H:%M:%SZ}" if key and key.verified_at else None,
            "wrappedFor": wrapped_for[fingerprint],
        }
        for fingerprint in wrapped_for
    ]
    reminders = key_reminders(bucket)
    if output in TABLES:
        cells = [
            (
                f"{row['fingerprint']}",
                f"{row['state']}",
                "yes" if row["inFile"] else "no",
                f"{row['verifiedAt'] or 'never'}",
                ",".join(wrapped_for[f"{row['fingerprint']}"]) or "-",
            )
            for row in rows
        ]
        print(f"key file: {path}\nbucket:   {bucket.name}")
        print(table(("FINGERPRINT", "STATE", "IN-FILE", "COPY-VERIFIED", "WRAPPED-FOR"), cells, output))
        for reminder in reminders:
            log(f"warning: {reminder}")
    else:
        content = {"file": str(path), "bucket": bucket.name, "keys": rows, "reminders": reminders}
        print(format_document("EncryptionKey", content, output))
    if problem is not None:
        raise problem


@command.command(name="export", short_help="write a copy of the key file")
@click.argument("file", required=False)
@click.option("-w", "--write", metavar="FILE", help="The same as FILE.")
@context_option
def export(file: str | None, write: str | None) -> None:
    """Write all keys to the new file FILE (mode 0600), or with `-` to standard output.

    The copy is itself a key file. Store it on another machine, and not in the bucket.
    """
    from wdrip.security.encryption import load_key
    from wdrip.security.key_file import create_file
    from wdrip.store.keys.master_key import WrongKeyError, require_key

    if file and write:
        raise click.UsageError("name one file")
    name = file or write
    if name is None and sys.stdout.isatty():
        raise click.UsageError("name a file, or pass `-` to show the key on this terminal")
    _, provider, bucket = _open_bucket()
    keys = load_key(provider)
    try:
        require_key(provider, bucket)
    except WrongKeyError:
        raise
    except WdripError as error:
        log(f"warning: the key could not be compared with the bucket: {error}")
    if name in (None, "-"):
        print(keys.text(), end="")
        return
    target = expand_argument("FILE", str(name))
    try:
        if not create_file(target, keys):
            raise InvalidInput("FILE", f"{target} exists", "name a new file")
    except OSError as error:
        raise unwritable_error("FILE", target, error) from None
    _advise(
        f"wrote key {', '.join(keys.ids)} to {target}. Store it on another machine, then check that copy "
        "with `wdrip key verify FILE`"
    )


@command.command(name="verify", short_help="check that a saved copy decrypts everything")
@click.argument("file")
@context_option
def verify(file: str) -> int:
    """Check that the saved copy FILE (`-` for standard input) decrypts every cluster and backup of the
    bucket.

    Second copies are included. Needs neither Temporal nor the configured key file. Success is recorded in the
    bucket, and `wdrip status` stops reminding you.
    """
    from wdrip.models.keys import KeyState
    from wdrip.security.key_file import is_missing
    from wdrip.store.keys.encrypted_objects import verify_keys
    from wdrip.store.keys.master_key import require_active_key, resolve_key_index
    from wdrip.store.keys.signed_lists import list_unverifiable
    from wdrip.store.second_copies import second_bucket

    _, provider, bucket = _open_bucket()
    keys, source, is_original = _read_saved_copy(file, provider)
    index = resolve_key_index(bucket)
    if index is None:
        path = provider.encryption_key_file
        # Without a key file, the bucket would get a new key, which FILE does not have.
        copy = f"copy this key to {path}, then " if is_missing(path) else ""
        remedy = f"check the context and its bucket; if the bucket is new, {copy}run `wdrip key create`"
        raise InvalidInput("bucketName", f"bucket {bucket.name} has no key yet", remedy)
    require_active_key(keys, index, source, bucket.name, "FILE")
    result = verify_keys(keys, bucket, partial(second_bucket, provider))
    missing = [fingerprint for fingerprint in index.required if fingerprint not in keys.ids]
    failures = result.undecrypted or [f"{source} lacks key {name}; export the key again" for name in missing]
    failures = failures or list(list_unverifiable(keys, bucket, partial(second_bucket, provider)))
    summary = (
        f"{_count(result.clusters, 'cluster')}, {_count(result.backups, 'backup')} and "
        f"{_count(result.copies, 'second copy', 'second copies')} of bucket {bucket.name}"
    )
    for line in _truncate([*failures, *result.damaged]):
        print_error(line)
    if failures:
        raise PermanentError(f"{source} may be an incomplete copy of the key file; it decrypts {summary}")
    print(f"{source} decrypts {'what is intact' if result.damaged else 'everything'}: {summary}")
    for name in set(index.fingerprints(KeyState.RETIRED)) - set(keys.ids):
        log(f"warning: {source} lacks the retired key {name}, which copies of deleted backups may still need")
    if is_original:
        log("warning: this is the key file itself, not a saved copy; `wdrip status` continues to remind you")
    else:
        _record_verified(bucket, index, keys.ids)
    return FAILED if result.damaged else DONE


@command.command(name="rotate", short_help="replace the key, and re-encrypt everything")
@click.option(
    "--add-only", is_flag=True, help="Stop after adding the new key, to save and distribute it first."
)
@click.option("--abort", is_flag=True, help="Withdraw a new key that has not been used yet, or that is lost.")
@click.option(
    "--timeout",
    metavar="TIME",
    type=Seconds(),
    default=120,
    show_default=True,
    help="How long to wait for workers to have the new key, and for running backups: seconds, or e.g. 5m.",
)
@click.option(
    "--ignore-other-installations",
    is_flag=True,
    help="Continue even if another Temporal namespace manages clusters of the bucket. Check first that "
    "its workers have the new key.",
)
@context_option
def rotate(add_only: bool, abort: bool, timeout: float, ignore_other_installations: bool) -> None:
    """Add a new key to the key file and, once every running worker has it, re-encrypt all secrets with it.

    Run it again to continue an interrupted rotation. The old keys stay in the file. The clusters' CAs do not
    change.
    """
    from wdrip.security.encryption import load_key
    from wdrip.store.keys.rotation import Rotation, abort_rotation
    from wdrip.store.second_copies import second_bucket

    if add_only and abort:
        raise click.UsageError("write either --add-only or --abort")
    config, provider, bucket = _open_bucket()
    if abort:
        fingerprint, was_used = abort_rotation(bucket, partial(load_key, provider))
        detail = "`wdrip key verify FILE` lists what still needs it" if was_used else "it was never used"
        _advise(f"key {fingerprint} is withdrawn; {detail}")
        return
    path = provider.encryption_key_file
    list_workers = partial(_list_workers, config)
    rotation = Rotation(provider, bucket, partial(second_bucket, provider), list_workers, log, timeout)
    with rotation.exclusive():
        if not add_only:
            # Fail before anything changes if Temporal cannot list the workers.
            list_workers()
            if not ignore_other_installations:
                _require_one_installation(config, bucket)
        fingerprint, generated = rotation.add_key()
        if generated:
            _advise(
                f"added key {fingerprint} to {path}. Your exports lack this key. Once it encrypts secrets, "
                "every recovery needs it: run `wdrip key export FILE` and `wdrip key verify FILE` again"
            )
        else:
            print(f"continuing the rotation to key {fingerprint}", flush=True)
        if add_only:
            _advise(
                f"append the lines of {path} to the key file of every worker, then run `wdrip key rotate`"
            )
            return
        rotation.activate(fingerprint)
        _print_rotation_result(rotation.reencrypt(fingerprint), fingerprint, bucket)


def _advise(message: str) -> None:
    print(add_context(message), flush=True)


def _open_bucket() -> tuple["WdripConfig", "Provider", "Bucket"]:
    from starters.client.session import load_config, open_bucket

    config = load_config()
    provider = config.provider()
    return config, provider, open_bucket(provider)


def _read_saved_copy(file: str, provider: "Provider") -> tuple["MasterKey", str, bool]:
    """Return the file's keys, its name for messages, and whether it is the configured key file itself."""
    from wdrip.models.base.files.permissions import make_private
    from wdrip.security.key_file import MAX_FILE_BYTES, parse_keys, read_keys

    # The comparisons below raise OSError on a machine without the configured key file.
    path, is_original = expand_argument("FILE", file), False
    if file == "-":
        source = "standard input"
        keys = parse_keys(sys.stdin.buffer.read(MAX_FILE_BYTES + 1), source, "FILE")
        with suppress(OSError):
            is_original = os.path.samestat(os.fstat(sys.stdin.fileno()), provider.encryption_key_file.stat())
    else:
        source, keys = str(path), read_keys(path, "FILE")
        with suppress(OSError):
            is_original = path.samefile(provider.encryption_key_file)
        if not is_original and (line := make_private(path)):
            log(line)
    return keys, source, is_original


def _suggest_create(error: InvalidInput, path: Path) -> InvalidInput:
    """Return `error`, with `wdrip key create` as its remedy if the key file is missing.

    Use it only for a bucket that has no key yet.
    """
    from wdrip.security.key_file import is_missing

    if not is_missing(path):
        return error
    return InvalidInput(
        error.field, f"{error.problem}, and the bucket has no key yet", "run `wdrip key create`"
    )


def _record_verified(bucket: "Bucket", index: "KeyIndex", fingerprints: list[str]) -> None:
    from wdrip.store.keys.index import update_index

    try:
        update_index(bucket, lambda latest: (latest or index).with_verified(fingerprints, datetime.now(UTC)))
    except WdripError as error:
        log(f"warning: the result was not recorded, so `wdrip status` continues to remind you: {error}")


def _list_workers(config: "WdripConfig") -> dict[str, bool]:
    """Return the identity of each worker that Temporal lists, and whether it has polled recently."""
    from starters.client.temporal import translate_rpc_errors
    from wdrip.clients.temporal.connection import connect_service
    from wdrip.clients.temporal.worker_deployment import describe_queue

    async def list_workers() -> dict[str, bool]:
        queue, now = await describe_queue(await connect_service(config)), datetime.now(UTC)
        # `until` is when a worker stops counting as alive. It has an entry per version; the latest one wins.
        return {
            worker.identity: worker.until > now
            for worker in sorted(queue.workers, key=lambda seen: seen.until)
        }

    with translate_rpc_errors():
        return asyncio.run(list_workers())


def _require_one_installation(config: "WdripConfig", bucket: "Bucket") -> None:
    """Raise InvalidInput if a cluster is managed by workers that this Temporal namespace does not list."""
    from starters.client.session import list_records
    from wdrip.clients.temporal.connection import is_this_installation
    from wdrip.store.owners import find_owner

    for record in list_records(bucket)[0]:
        owner = find_owner(bucket, record.uid)
        if owner is not None and not is_this_installation(config, owner):
            raise InvalidInput(
                "temporal",
                f"cluster {record.name} is managed by another installation ({owner.installation}), whose "
                "workers cannot be listed from here",
                "run `wdrip key rotate --add-only`, append the lines of the key file to the key file of "
                "those workers, then run `wdrip key rotate --ignore-other-installations`",
            )


def _print_rotation_result(result: "ReencryptionResult", fingerprint: str, bucket: "Bucket") -> None:
    from wdrip.store.keys.index import key_reminders

    print(f"bucket {bucket.name} uses key {fingerprint}: {_count(result.count, 'object')} re-encrypted")
    if result.left:
        print(f"{_count(len(result.left), 'object')} not re-encrypted; their old keys stay in the file:")
        for line in _truncate([f"{url}: {reason}" for url, reason in result.left.items()]):
            print(f"  {line}")
    for reminder in key_reminders(bucket):
        log(f"warning: {reminder}")


def _truncate(lines: list[str]) -> list[str]:
    more = len(lines) - _MAX_LINES
    return [*lines[:_MAX_LINES], f"and {more} more"] if more > 0 else lines


def _count(number: int, singular: str, plural: str = "") -> str:
    plural = plural or f"{singular}s"
    return f"{number} {singular if number == 1 else plural}"


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
