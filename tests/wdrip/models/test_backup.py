"""The backup index and its entries: order, paths and verifications; and invalid policies."""

import pytest
from pydantic import ValidationError

from tests.wdrip.backup_entries import CLUSTER, entry, moment
from wdrip import names
from wdrip.errors import InvalidInput
from wdrip.models.backup.index import BackupEntry, BackupIndex, Quality, Verification, VerificationKind
from wdrip.models.base.parsing import read_document
from wdrip.models.config.backup_policy import BackupPolicy

LATE, EARLY = "20211002-1024", "20211002-1014"


def verdict(kind: VerificationKind, ok: bool) -> Verification:
    return Verification(verified_at=moment(LATE), kind=kind, ok=ok, reason="" if ok else "broken")


def test_bucket_layout_of_a_backup() -> None:
    assert names.backup_index_key(CLUSTER) == "wdrip/backup/kubernetes-id-001/index.json"
    one = entry(LATE)
    assert (one.prefix, one.path) == (
        "wdrip/backup",
        "wdrip/backup/kubernetes-id-001/20211002-1024/snapshot.db",
    )


def test_an_index_survives_json() -> None:
    index = BackupIndex.of([entry(EARLY, Quality.BAD), entry(LATE, Quality.VERIFIED)])
    assert BackupIndex.model_validate_json(index.model_dump_json()) == index


def test_entries_are_sorted_newest_first() -> None:
    index = BackupIndex().with_entry(entry(LATE)).with_entry(entry(EARLY))
    assert [entry.date for entry in index.entries] == [LATE, EARLY]


@pytest.mark.parametrize("dates", [[EARLY, LATE], [LATE, LATE]])
def test_an_index_out_of_order_or_with_a_date_twice_is_damaged(dates: list[str]) -> None:
    with pytest.raises(ValidationError, match="newest first"):
        BackupIndex(entries=tuple(entry(date) for date in dates))


@pytest.mark.parametrize(
    "change",
    [
        {"path": "wdrip/backup/other/20211002-1024/snapshot.db"},
        {"sha256": "0" * 63},
        {"size": 0},
        {"revision": 0},
        {"date": "2021-10-02"},
    ],
)
def test_invalid_entry_is_rejected(change: dict[str, object]) -> None:
    with pytest.raises(ValidationError):
        BackupEntry.model_validate({**entry(LATE).model_dump(), **change})


def test_writing_an_entry_again_replaces_it() -> None:
    index = BackupIndex.of([entry(LATE)]).with_entry(entry(LATE, Quality.VERIFIED))
    assert [entry.quality for entry in index.entries] == [Quality.VERIFIED]


DRILL, STRUCTURE = VerificationKind.DRILL, VerificationKind.STRUCTURE


@pytest.mark.parametrize(
    ("verdicts", "quality"),
    [
        ([], Quality.UNVERIFIED),
        ([(STRUCTURE, True)], Quality.SOUND),
        ([(STRUCTURE, True), (DRILL, True)], Quality.VERIFIED),
        ([(DRILL, True), (STRUCTURE, True)], Quality.VERIFIED),
        ([(DRILL, True), (STRUCTURE, False)], Quality.BAD),
        ([(DRILL, False), (STRUCTURE, True)], Quality.BAD),
        ([(DRILL, False), (DRILL, True)], Quality.VERIFIED),
        ([(DRILL, True), (DRILL, False)], Quality.BAD),
        ([(STRUCTURE, False)], Quality.BAD),
    ],
)
def test_quality_follows_the_latest_verification_of_each_kind(
    verdicts: list[tuple[VerificationKind, bool]], quality: Quality
) -> None:
    index = BackupIndex.of([entry(LATE, Quality.UNVERIFIED)])
    for kind, ok in verdicts:
        index = index.with_verdict(LATE, verdict(kind, ok))
    found = index.entries[0]
    assert found.quality is quality
    assert found.good is (quality in (Quality.SOUND, Quality.VERIFIED))
    assert found.rejection == ("broken" if quality is Quality.BAD else "")


def test_verification_of_a_deleted_backup_changes_nothing() -> None:
    index = BackupIndex.of([entry(LATE)])
    assert index.with_verdict(EARLY, verdict(DRILL, True)) == index


def test_default_policy() -> None:
    policy = BackupPolicy()
    assert (policy.interval_seconds, policy.keep, policy.cron) == (600, 4, None)
    assert policy.encrypt, "a snapshot has every Secret of the cluster"


@pytest.mark.parametrize(
    ("document", "line"),
    [
        ({"keep": 0}, "keep: would retain no backup; write 1 or more"),
        ({"intervalSeconds": 59}, "intervalSeconds: is less than a minute; write 60 or more"),
        ({"maxAgeSeconds": 300}, "maxAgeSeconds: is shorter than the interval"),
        ({"maxAgeSeconds": 1}, "maxAgeSeconds: is less than a minute"),
        ({"drillEverySeconds": 1}, "drillEverySeconds: is less than a minute"),
        ({"cron": "* * * *"}, "cron: must have five fields"),
        ({"cron": "*/5 * * * * *"}, "cron: must have five fields"),
        ({"keeps": 4}, "keeps: is unknown; did you mean `keep`?"),
        ({"tiers": {"hourly": -1}}, "tiers.hourly: "),
    ],
)
def test_a_bad_policy_is_refused_in_one_line(document: dict[str, object], line: str) -> None:
    with pytest.raises(InvalidInput) as refused:
        read_document(BackupPolicy, document)
    assert str(refused.value).startswith(line)
