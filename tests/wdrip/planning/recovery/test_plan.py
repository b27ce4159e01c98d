"""Which backup is restored, and that no order of stages destroys anything before it is verified."""

from datetime import UTC, datetime, timedelta
from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.wdrip.backup_entries import CLUSTER, entry
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.backup.index import BackupEntry, BackupIndex, Quality
from wdrip.models.backup.timeline import PointInTime
from wdrip.models.cluster.record import ClusterKey
from wdrip.models.recovery.plan import RecoverRequest, RecoveryPlan, SizesChoice, Stage
from wdrip.models.recovery.stages import TRAITS, list_stages, missing_prerequisites
from wdrip.nodes.backup_operations import REVISION_BUMP
from wdrip.planning.recovery.plan import (
    RecoverySource,
    RecoveryTarget,
    describe_unusable,
    plan_recovery,
    require_transfer_target,
    resolve_source,
    with_deltas,
)
from workflows.cluster.state import MachinesToRetire

NOW = datetime(2021, 10, 2, 10, 30, tzinfo=UTC)
SOURCE = RecoverySource(CLUSTER, "uid", "key-1")
TARGET = RecoveryTarget(CLUSTER, "v1.20.4-aliyun.1", "3.4.23", 3)
NEW = RecoveryTarget("kubernetes-id-002", "v1.20.2", "3.4.23", 1)
NEWEST, MIDDLE, OLDEST = "20211002-1024", "20211002-1014", "20211002-1004"


def index_of(*qualities: Quality) -> BackupIndex:
    """Up to three backups, newest first."""
    dates = (NEWEST, MIDDLE, OLDEST)
    return BackupIndex.of(entry(date, quality) for date, quality in zip(dates, qualities, strict=False))


def plan(
    index: BackupIndex,
    *,
    target: RecoveryTarget = TARGET,
    date: str | None = None,
    last_revision: int | None = None,
    missing: tuple[str, ...] = (),
) -> RecoveryPlan:
    sizes = {entry.path: entry.size for entry in index.entries if entry.date not in missing}
    return plan_recovery(SOURCE, target, index, sizes, NOW, date=date, last_revision=last_revision)


def test_the_newest_good_one_is_chosen_and_the_others_are_fallbacks() -> None:
    index = index_of(Quality.SOUND, Quality.VERIFIED, Quality.SOUND)
    found = plan(index)
    assert found.backup == index.entries[0]
    assert found.fallbacks == (MIDDLE, OLDEST)
    assert found.refused == ()


@pytest.mark.parametrize(
    ("newest", "word"),
    [(Quality.BAD, "it is bad: it does not restore"), (Quality.UNVERIFIED, "it has not been verified yet")],
)
def test_unusable_backup_is_named_and_the_next_is_chosen(newest: Quality, word: str) -> None:
    found = plan(index_of(newest, Quality.SOUND))
    assert found.backup.date == MIDDLE
    assert found.refused == (f"backup {NEWEST} is not used: {word}",)


def test_every_combination_restores_only_what_is_good() -> None:
    for qualities in product(Quality, repeat=3):
        index = index_of(*qualities)
        good = [entry for entry in index.entries if entry.good]
        if not good:
            with pytest.raises(PermanentError):
                plan(index)
            continue
        found = plan(index)
        assert found.backup == good[0]
        assert list(found.fallbacks) == [item.date for item in good[1:]]
        # Whatever is newer than what is restored is named.
        assert len(found.refused) == index.entries.index(good[0])


def test_a_plan_does_not_grow_with_the_number_of_backups() -> None:
    """It is in the workflow's state, and an input of each stage."""
    dates = [f"{NOW + timedelta(minutes=10 * number):%Y%m%d-%H%M}" for number in range(1000)]
    found = plan(
        BackupIndex.of(
            entry(date, Quality.SOUND if number <= 500 else Quality.BAD) for number, date in enumerate(dates)
        )
    )
    assert found.backup.date == dates[500]
    assert found.fallbacks == tuple(reversed(dates[495:500]))
    assert [item.split()[1] for item in found.refused[:-1]] == list(reversed(dates[995:]))
    assert "494" in found.refused[-1]
    assert "`wdrip get -r backup`" in found.refused[-1]


def test_backup_without_its_object_is_skipped() -> None:
    found = plan(index_of(Quality.SOUND, Quality.SOUND), missing=(NEWEST,))
    assert found.backup.date == MIDDLE
    assert "its object" in found.refused[0]


def test_chosen_backup_is_accepted_even_if_unverified() -> None:
    index = index_of(Quality.SOUND, Quality.UNVERIFIED, Quality.SOUND)
    found = plan(index, date=MIDDLE)
    assert found.backup.date == MIDDLE
    assert found.fallbacks == (OLDEST,)
    assert found.refused == ()


def test_a_bad_date_is_refused_with_the_next_good_one() -> None:
    with pytest.raises(InvalidInput) as refused:
        plan(index_of(Quality.SOUND, Quality.BAD, Quality.VERIFIED), date=MIDDLE)
    assert refused.value.field == "--backup"
    assert refused.value.problem.startswith(MIDDLE)
    assert "it does not restore" in refused.value.problem
    assert refused.value.remedy.endswith(f"(drill verified): --backup {OLDEST}")


def test_a_bad_date_with_nothing_older_is_refused_with_the_newest_good_one() -> None:
    with pytest.raises(InvalidInput, match=f"next good backup is {NEWEST}"):
        plan(index_of(Quality.SOUND, Quality.BAD), date=MIDDLE)


def test_a_date_that_is_not_there_is_refused() -> None:
    with pytest.raises(InvalidInput, match=f"{CLUSTER} has no such backup"):
        plan(index_of(Quality.SOUND), date="20200101-0000")


def test_no_backups_is_an_error() -> None:
    with pytest.raises(PermanentError, match="has no backups"):
        plan(BackupIndex())


def test_error_suggests_restoring_an_unverified_backup() -> None:
    with pytest.raises(PermanentError, match=f"`wdrip recover -n {CLUSTER} --backup {MIDDLE}`"):
        plan(index_of(Quality.BAD, Quality.UNVERIFIED))


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"name": "other"}, "it belongs to cluster other"),
        ({"cluster_uid": "former"}, "an earlier cluster that was also named kubernetes-id-001"),
        ({"key_id": "key-2"}, "encrypted with a key other than the configured one"),
        ({"kubernetes_version": "v1.21.0"}, "it is from Kubernetes v1.21.0"),
        ({"kubernetes_version": "v1.19.9"}, "it is from Kubernetes v1.19.9"),
        ({"etcd_version": "3.5.1"}, "it is from etcd 3.5.1, which etcd 3.4.23 does not read"),
        ({"etcd_version": "3.2.9"}, "which etcd 3.4.23 does not read"),
        ({"etcd_version": "3.3.9"}, ""),
        ({"kubernetes_version": "v1.20.15"}, ""),
        ({"key_id": "key-1"}, ""),
    ],
)
def test_reasons_why_a_backup_is_unusable(changes: dict[str, object], words: str) -> None:
    one = entry(NEWEST, Quality.SOUND, **changes)
    found = describe_unusable(one, SOURCE, TARGET, {one.path: one.size})
    assert found == "" if not words else words in found


def test_a_source_whose_record_is_gone_is_known_by_its_name() -> None:
    one = entry(NEWEST, key_id="key-2")
    assert describe_unusable(one, RecoverySource(CLUSTER, "", ""), NEW, {one.path: one.size}) == ""


def test_the_loss_is_reported_in_age_and_revisions() -> None:
    assert plan(index_of(Quality.SOUND), last_revision=130).loss == (
        "every change after 2021-10-02 10:24 UTC, 6 min ago, that is after revision 100 "
        "(at least 30 revisions up to 130, the last one seen)"
    )


def test_the_revisions_of_another_cluster_are_not_counted_as_lost() -> None:
    found = plan(index_of(Quality.SOUND), target=NEW, last_revision=130)
    assert found.loss.endswith("revision 100")
    point = PointInTime(date=NEWEST, history="0" * 16, revision=110, time=NOW)
    assert with_deltas(found, point, NOW, last_revision=130).loss.endswith("revision 110")


@pytest.mark.parametrize("recovered_revision", [50, 100, 150])
def test_the_revisions_that_a_recovery_skips_are_not_counted_as_lost(recovered_revision: int) -> None:
    found = plan(index_of(Quality.SOUND), last_revision=recovered_revision + REVISION_BUMP)
    assert found.loss.endswith("revision 100")


@pytest.mark.parametrize("last_revision", [None, 99, 100])
def test_nothing_is_counted_as_lost_that_the_backup_holds(last_revision: int | None) -> None:
    found = plan(index_of(Quality.SOUND), last_revision=last_revision)
    assert found.loss.endswith("revision 100")


DESTRUCTIVE = {stage for stage, traits in TRAITS.items() if traits.destructive}
DISRUPTIVE = {stage for stage, traits in TRAITS.items() if traits.disruptive}
EVERY_WAY = [
    list_stages(in_place=here, sizes=sizes, only_while_lost=lost)
    for here, sizes, lost in product((True, False), SizesChoice, (True, False))
]


@pytest.mark.parametrize("steps", EVERY_WAY)
def test_nothing_is_destroyed_before_the_backup_is_verified(steps: tuple[Stage, ...]) -> None:
    proof = {Stage.PROVE_BACKUP, Stage.RESTORE_ETCD}
    for length in range(len(steps) + 1):
        prefix = set(steps[:length])
        if prefix & (DESTRUCTIVE | DISRUPTIVE):
            assert proof <= prefix
        if prefix & DESTRUCTIVE:
            assert {Stage.CHECK_API, Stage.SWITCH_ENDPOINT, Stage.BACK_UP_RESULT} <= prefix
        if Stage.SWITCH_ENDPOINT in prefix:
            assert {Stage.CLEAN_STALE, Stage.CHECK_API} <= prefix
        if length < len(steps):
            assert not missing_prerequisites(steps[length], steps[:length])


@given(st.permutations(list(Stage)))
def test_any_other_order_is_stopped_before_it_destroys(order: list[Stage]) -> None:
    """However a plan came to be: the workflow asks before every step, so a destructive one waits."""
    done: list[Stage] = []
    # As often as it takes for every step to come.
    for step in order * len(order):
        if step not in done and not missing_prerequisites(step, done):
            done.append(step)
    assert set(done) == set(order)
    for step in DESTRUCTIVE:
        before = set(done[: done.index(step)])
        assert {Stage.PROVE_BACKUP, Stage.RESTORE_ETCD, Stage.SWITCH_ENDPOINT, Stage.SET_OLD_ASIDE} <= before


@pytest.mark.parametrize("in_place", [True, False])
def test_quorum_is_checked_just_before_the_first_disruptive_stage(in_place: bool) -> None:
    steps = list_stages(in_place=in_place, only_while_lost=True)
    first = next(place for place, step in enumerate(steps) if step in DISRUPTIVE)
    assert steps[first - 1] is Stage.LOOK_AGAIN
    assert Stage.LOOK_AGAIN not in list_stages(in_place=in_place)


@pytest.mark.parametrize("in_place", [True, False])
def test_sizes_are_written_before_reconciling_resumes(in_place: bool) -> None:
    steps = list_stages(in_place=in_place)
    assert steps.index(Stage.SWITCH_ENDPOINT) < steps.index(Stage.WRITE_SIZES)
    assert steps.index(Stage.WRITE_SIZES) < steps.index(Stage.RESUME_AUTOMATION)
    if not in_place:
        # What the target wants of its own cloud must not be bound to it as if it were the source's.
        assert steps.index(Stage.BIND_TO_TARGET) < steps.index(Stage.WRITE_SIZES)
    assert Stage.WRITE_SIZES not in list_stages(in_place=in_place, sizes=SizesChoice.BACKUP)


@pytest.mark.parametrize("steps", EVERY_WAY)
def test_automation_is_paused_until_the_cluster_is_recovered(steps: tuple[Stage, ...]) -> None:
    assert steps[0] is Stage.PAUSE_AUTOMATION
    later = steps[steps.index(Stage.RESUME_AUTOMATION) + 1 :]
    assert later == tuple(stage for stage, traits in TRAITS.items() if traits.later)
    assert len(set(steps)) == len(steps)


def test_every_stage_is_described() -> None:
    assert set(TRAITS) == set(Stage)


def test_in_place_old_masters_stop_before_the_new_one_starts() -> None:
    steps = list_stages(in_place=True)
    assert steps.index(Stage.SET_OLD_ASIDE) < steps.index(Stage.START_CONTROL_PLANE)
    other = list_stages(in_place=False)
    assert other.index(Stage.CHECK_API) < other.index(Stage.SET_OLD_ASIDE)


@pytest.mark.parametrize("steps", EVERY_WAY)
def test_nothing_old_is_in_service_after_the_switch(steps: tuple[Stage, ...]) -> None:
    assert steps.index(Stage.SET_OLD_ASIDE) < steps.index(Stage.SWITCH_ENDPOINT)
    assert missing_prerequisites(Stage.SWITCH_ENDPOINT, set(Stage) - {Stage.SET_OLD_ASIDE}) == {
        Stage.SET_OLD_ASIDE
    }


def test_onto_another_cluster_its_own_state_is_saved_before_anything() -> None:
    steps = plan(index_of(Quality.SOUND), target=NEW).steps
    assert steps.index(Stage.BACK_UP_TARGET) == 1
    assert steps.index(Stage.STAGE_IDENTITY) < steps.index(Stage.BUILD_MASTER)
    assert (
        steps.index(Stage.CHECK_API) < steps.index(Stage.ADOPT_IDENTITY) < steps.index(Stage.SWITCH_ENDPOINT)
    )
    assert Stage.BIND_TO_TARGET in steps


EARLIER = RecoverRequest(source=CLUSTER, date=OLDEST)
HERE = ClusterKey(name=CLUSTER, uid="uid", provider="")


def with_earlier() -> BackupIndex:
    """One backup of the cluster, and two of an earlier one of its name."""
    before = [entry(date, cluster_uid="former") for date in (MIDDLE, OLDEST)]
    return BackupIndex.of([entry(NEWEST), *before])


def test_earlier_cluster_is_selected_by_its_name_and_a_date() -> None:
    index = with_earlier()
    sizes = {entry.path: entry.size for entry in index.entries}
    source = resolve_source(EARLIER.model_copy(update={"date": MIDDLE}), HERE, index, "uid", "key-1")
    found = plan_recovery(source, TARGET, index, sizes, NOW, date=MIDDLE)
    assert (found.backup.date, found.fallbacks, found.refused) == (MIDDLE, (OLDEST,), ())
    # Its machines and secrets are not those of this cluster.
    assert found.earlier
    assert not found.in_place
    assert found.steps == list_stages(in_place=False)


def test_earlier_clusters_backup_without_from_is_rejected_with_the_fix() -> None:
    with pytest.raises(InvalidInput, match=f"-f {CLUSTER}"):
        plan(with_earlier(), date=MIDDLE)
    assert plan(with_earlier()).fallbacks == ()


@pytest.mark.parametrize("date", [None, NEWEST])
def test_own_name_as_source_means_only_an_earlier_cluster(date: str | None) -> None:
    request, index = RecoverRequest(source=CLUSTER, date=date), with_earlier()
    with pytest.raises(InvalidInput, match=f"--from: is {CLUSTER} itself"):
        resolve_source(request, HERE, index if date else index.of_cluster("uid"), "uid", "")


def test_date_decides_which_source_cluster_is_meant() -> None:
    onto = ClusterKey(name=NEW.name, uid="new", provider="")
    former = resolve_source(EARLIER, onto, with_earlier(), "uid", "")
    assert (former.uid, former.earlier) == ("former", True)
    latest = resolve_source(EARLIER.model_copy(update={"date": NEWEST}), onto, with_earlier(), "uid", "")
    assert (latest.uid, latest.earlier) == ("uid", False)


def test_old_machines_are_deleted_only_when_all_masters_are_complete() -> None:
    retiring = MachinesToRetire(attempt_id="a", instance_ids=("i-old",))
    later = retiring.model_copy(update={"after": NOW + timedelta(minutes=1)})
    assert retiring.is_due(NOW)
    assert not later.is_due(NOW)
    assert later.is_due(NOW + timedelta(minutes=1))


GIB = 1024**3


@pytest.mark.parametrize(
    ("phase", "free", "words"),
    [
        ("Creating", 40 * GIB, "cluster kubernetes-id-002 is Creating"),
        ("Running", 3 * GIB, "larger disks"),
    ],
)
def test_transfer_to_an_unsuitable_target_is_rejected(phase: str, free: int, words: str) -> None:
    with pytest.raises(InvalidInput) as refused:
        require_transfer_target(NEW.name, phase, free_bytes=free, snapshot_bytes=GIB)
    assert words in str(refused.value)


def test_transfer_to_a_suitable_target_is_accepted() -> None:
    require_transfer_target(NEW.name, "Running", free_bytes=4 * GIB, snapshot_bytes=GIB)


@given(st.lists(st.sampled_from(Quality), max_size=6))
def test_what_is_restored_is_never_bad(qualities: list[Quality]) -> None:
    entries: list[BackupEntry] = [
        entry(f"20211002-10{number:02}", quality) for number, quality in enumerate(qualities)
    ]
    index = BackupIndex.of(entries)
    try:
        found = plan(index)
    except PermanentError:
        assert not any(entry.good for entry in entries)
        return
    good = {entry.date for entry in entries if entry.good}
    assert {found.backup.date, *found.fallbacks} <= good
