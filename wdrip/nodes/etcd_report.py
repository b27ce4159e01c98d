"""Reads what `list_etcd_members` printed."""

import json
from collections.abc import Mapping
from typing import Any

from wdrip.models.reconcile.members import DataHash, EtcdMember, Health

_BEGIN, _END = "-----BEGIN ETCD MEMBERS-----", "-----END ETCD MEMBERS-----"

_FULL = "alarm:NOSPACE"
"""The error of a member whose database is full: it votes and answers reads, and takes no writes."""

_CORRUPT = "alarm:CORRUPT"

_Json = Mapping[str, Any]


def read_report(output: str) -> tuple[EtcdMember, ...] | None:
    """The members in the output of `list_etcd_members`; None when no member listed them.

    A voter is healthy when a read through the quorum succeeded at its own address, a learner when it reported
    its status; `unknown` is one that has never started, and so has no address to query. The leader is the
    member that reports itself as leader in the newest term. Raises ValueError when the output holds no
    report.
    """
    report = _between_marks(output)
    listed = report["members"]
    if listed is None:
        return None
    answers = {answer["url"]: answer for answer in report["endpoints"]}
    members = [_member(member, answers) for member in listed["members"]]
    leading = max((term for _, term in members), default=0)
    return tuple(member.model_copy(update={"leader": term == leading > 0}) for member, term in members)


def has_several_leaders(output: str) -> bool:
    """Whether several members in the output of `list_etcd_members` report that they lead."""
    statuses = [each["Status"] for answer in _between_marks(output)["endpoints"] for each in answer["status"]]
    return len([each for each in statuses if each.get("leader") == each["header"]["member_id"]]) > 1


def read_hashes(output: str) -> dict[str, DataHash] | None:
    """By id of the member (hex), from the output of `compare_etcd_data`; None when it has none."""
    _, found, text = output.rpartition("wdrip-result ")
    if not found:
        return None
    answers = [each["HashKV"] for each in json.loads(text.splitlines()[0])]
    return {
        f"{each['header']['member_id']:x}": DataHash(each.get("compact_revision", 0), each["hash"])
        for each in answers
    }


def _between_marks(output: str) -> dict[str, Any]:
    _, begin, rest = output.rpartition(_BEGIN)
    text, end, _ = rest.partition(_END)
    if not begin or not end:
        raise ValueError("the machine printed no report of etcd's members")
    report: dict[str, Any] = json.loads(text)
    return report


def _member(listed: _Json, answers: Mapping[str, _Json]) -> tuple[EtcdMember, int]:
    """The member, and the term in which it reports to lead (0: it does not)."""
    urls: list[str] = listed.get("clientURLs", [])
    learner = bool(listed.get("isLearner", False))
    answer = next((answers[url] for url in urls if url in answers), None)
    status = _status(answer, listed["ID"])
    header = status.get("header", {})
    leads = bool(status) and status.get("leader") == listed["ID"]
    return EtcdMember(
        id=f"{listed['ID']:x}",
        name=listed.get("name", ""),
        peer_url=listed["peerURLs"][0],
        client_url=urls[0] if urls else "",
        learner=learner,
        health=_health(answer, learner, status),
        revision=header.get("revision"),
        db_size=status.get("dbSize"),
        db_in_use=status.get("dbSizeInUse"),
        db_limit=status.get("dbSizeQuota"),
        full=any(_FULL in each for each in status.get("errors", ())),
        corrupt=any(_CORRUPT in each for each in status.get("errors", ())),
    ), int(status.get("raftTerm", 0)) if leads else 0


def _status(answer: _Json | None, member_id: int) -> _Json:
    """The member's own status; empty when it gave none, or when another member answers at its address."""
    for entry in answer["status"] if answer else ():
        status: _Json = entry["Status"]
        if status["header"]["member_id"] == member_id:
            return status
    return {}


def _health(answer: _Json | None, learner: bool, status: _Json) -> Health:
    if answer is None:
        return Health.UNKNOWN
    errors = [each for each in status.get("errors", ()) if _FULL not in each]
    well = bool(status) and (learner or answer["health"]) and not errors
    return Health.HEALTHY if well else Health.UNHEALTHY
