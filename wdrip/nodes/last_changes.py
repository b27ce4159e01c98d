"""Operations with which a recovery stops the old masters' API servers, and reads their last changes."""

import re
from collections.abc import Mapping
from datetime import datetime, timedelta

from wdrip.models.backup.index import ObjectFacts
from wdrip.models.observation.cluster import MachineState
from wdrip.models.recovery.last_changes import OldMember
from wdrip.nodes.backup_operations import part_url_files, upload_parameters
from wdrip.nodes.launcher import NodeOperation, render
from wdrip.nodes.replay import render_key_ranges

EXPORT_PARTS = (1, 2, 3)
_PART_BYTES = 4 * 1024**3
"""Together, the parts have room for etcd's largest database."""

_ELECTION_SECONDS = 10
_START_SECONDS = 10

_MEMBER = re.compile(r"^wdrip-member ([0-9a-f]+) (\d+) (true|false) (\d+)$", re.MULTILINE)
_CHANGES = re.compile(r"^wdrip-changes (\{.*\})$", re.MULTILINE)


class ExportedChanges(ObjectFacts):
    """The encrypted file that `export_changes` has uploaded."""

    revision: int
    """The file has every change up to this revision."""
    is_listing: bool
    """True if the file lists all keys in order, rather than events. Unchanged keys have no value."""


def inspect_old_master(
    ip: str, *, fence: str = "", expects_quorum: bool = False, starts_member: bool = False
) -> NodeOperation:
    """Print the state of the master's etcd member, which `parse_member` reads.

    fence: a recovery's attempt id. If given, the master's API server and kubelet are stopped first.
    expects_quorum: wait for an election, if the member has no leader.
    starts_member: start the member if it is stopped and still has its data. If it then does not respond, a
        copy of its data is read.
    """
    return render(
        "fence-api-server" if fence else "inspect-old-master",
        {
            "IP": ip,
            "FENCE": fence,
            "QUORUM_SECONDS": str(_ELECTION_SECONDS if expects_quorum else 0),
            "START_SECONDS": str(_START_SECONDS if starts_member else 0),
            "PREFIX": "",
        },
        script="inspect-old-master",
        parts=("etcd", "checkpoints", "snapshot", "member-copy"),
        caches_success=False,
    )


def parse_member(output: str, machine: MachineState, now: datetime) -> OldMember | None:
    """Parse the output of `inspect_old_master`; None if the member did not respond."""
    found = _MEMBER.search(output)
    if found is None:
        return None
    member_id, revision, quorum, age = found.groups()
    started = now - timedelta(seconds=int(age))
    return OldMember(
        machine.instance_id, machine.node_name, member_id, int(revision), quorum == "true", started
    )


def is_empty(output: str) -> bool:
    """Return whether the output of `inspect_old_master` says that the master has no data of etcd."""
    return "wdrip-empty" in output.splitlines()


def unfence_api_server(fence: str) -> NodeOperation:
    """Start the kubelet, and so the API server. A later command with the same `fence` stops neither."""
    return render("unfence-api-server", {"FENCE": fence}, caches_success=False)


def export_changes(
    ip: str, since: int, upload_id: str, urls: Mapping[int, str], *, has_quorum: bool
) -> NodeOperation:
    """Upload the changes of the master's etcd member after the revision `since`; with 0, all its keys.

    The file is encrypted with the cluster's backup key. Fails with NOT_IN_TIME, NO_SPACE, WRONG_KEY or
    UPLOAD_FAILED.
    """
    return render(
        "export-changes",
        {
            "IP": ip,
            "SINCE": str(since),
            "QUORUM": "yes" if has_quorum else "no",
            "KEY_RANGES": render_key_ranges(),
            "DATE": "last-changes",
            **upload_parameters(upload_id, urls, _PART_BYTES),
        },
        parts=("etcd", "snapshot", "member-copy", "upload", "send"),
        private=part_url_files(urls),
    )


def parse_exported_changes(output: str) -> ExportedChanges:
    """Parse the output of `export_changes`. Raises ValueError if it has no result."""
    found = _CHANGES.search(output)
    if found is None:
        raise ValueError("the machine printed no result")
    return ExportedChanges.model_validate_json(found[1])
