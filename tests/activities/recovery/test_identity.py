"""Whose secrets a cluster has, before, during and after a recovery."""

from dataclasses import replace

import pytest

from activities.recovery.identity import RecoveryIdentity
from activities.tasks import RecoverTask, RetireTask
from tests.activities.indexed import add_to_index
from tests.activities.recovery.recoveries import ATTEMPT, NEWEST, OLD, Recovery
from wdrip import names
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.backup.timeline import PointInTime
from wdrip.planning.change.differences import with_value
from wdrip.security.encryption import encrypt_object, load_key

OWN = names.secrets_key("c1")
STAGED = names.staged_secrets_key("c1", ATTEMPT)
FORMER = names.previous_secrets_key("c1", ATTEMPT)


@pytest.fixture
def identity(recovery: Recovery) -> RecoveryIdentity:
    return RecoveryIdentity(recovery.cloud.clients())


@pytest.fixture
def in_place_task(recovery: Recovery) -> RecoverTask:
    """A recovery in place."""
    return recovery.task(recovery.back_up())


@pytest.fixture
def transfer(recovery: Recovery) -> RecoverTask:
    """A recovery of another cluster."""
    return recovery.task(recovery.back_up(of=recovery.old))


def test_secrets_are_staged_under_their_own_key(
    recovery: Recovery, identity: RecoveryIdentity, in_place_task: RecoverTask
) -> None:
    before = dict(recovery.objects)
    assert recovery.run(identity.stage_identity, in_place_task) == recovery.record.config.network
    beside = recovery.opened(names.backup_secrets_key("c1", NEWEST), OWN)
    assert recovery.opened(STAGED) == beside
    assert {key for key in recovery.objects if recovery.objects[key] != before.get(key)} == {STAGED}


def test_replayed_secrets_keep_a_key_that_is_newer_than_the_snapshot(
    recovery: Recovery, identity: RecoveryIdentity, in_place_task: RecoverTask
) -> None:
    current, base = recovery.opened(OWN).for_encryption(True), in_place_task.plan.backup
    recovery.objects[OWN] = encrypt_object(current.to_bytes(), load_key(recovery.cloud.provider("")), OWN)
    recovery.record = with_value(recovery.record, "config.kubernetes.encryptSecrets", True)
    point = PointInTime(date=base.date, history="c" * 16, revision=base.revision + 1, time=base.taken_at)
    task = recovery.task(base)
    recovery.run(identity.stage_identity, task.model_copy(update={"plan": task.plan.with_point(point)}))
    assert recovery.opened(STAGED).secretbox_key == current.secretbox_key


def test_retry_does_not_replace_staged_secrets(
    recovery: Recovery, identity: RecoveryIdentity, transfer: RecoverTask
) -> None:
    recovery.run(identity.stage_identity, transfer)
    given = recovery.objects[STAGED]
    recovery.run(identity.stage_identity, transfer)
    assert recovery.objects[STAGED] == given


def test_another_clusters_token_is_replaced_and_its_network_is_used(
    recovery: Recovery, identity: RecoveryIdentity, transfer: RecoverTask
) -> None:
    assert recovery.run(identity.stage_identity, transfer) == recovery.old.config.network
    staged = recovery.opened(STAGED)
    beside = recovery.opened(names.backup_secrets_key(OLD, NEWEST), names.secrets_key(OLD))
    assert staged.kubeadm_token != beside.kubeadm_token
    assert replace(staged, kubeadm_token=beside.kubeadm_token) == beside


def test_secrets_that_are_missing_are_named(
    recovery: Recovery, identity: RecoveryIdentity, in_place_task: RecoverTask
) -> None:
    key = names.backup_secrets_key("c1", NEWEST)
    del recovery.objects[key]
    with pytest.raises(PermanentError, match=f"{key} is missing .*--backup"):
        recovery.run(identity.stage_identity, in_place_task)
    with pytest.raises(PermanentError, match=f"{STAGED} is missing"):
        recovery.run(identity.adopt_identity, in_place_task)
    assert FORMER not in recovery.objects


def test_secrets_copied_from_another_cluster_are_not_decrypted(
    recovery: Recovery, identity: RecoveryIdentity, in_place_task: RecoverTask, transfer: RecoverTask
) -> None:
    stranger = recovery.objects[names.backup_secrets_key(OLD, transfer.backup.date)]
    recovery.objects[names.backup_secrets_key("c1", NEWEST)] = stranger
    with pytest.raises((PermanentError, InvalidInput)):
        recovery.run(identity.stage_identity, in_place_task)
    assert STAGED not in recovery.objects


def test_adoption_activates_staged_secrets_and_retains_the_previous_ones(
    recovery: Recovery, identity: RecoveryIdentity, transfer: RecoverTask
) -> None:
    former = recovery.objects[OWN]
    recovery.run(identity.stage_identity, transfer)
    for _ in range(2):
        recovery.run(identity.adopt_identity, transfer)
    assert recovery.opened(OWN) == recovery.opened(STAGED)
    assert recovery.objects[FORMER] == former


@pytest.mark.parametrize("adopted", [0, 1, 2])
@pytest.mark.parametrize("staged", [True, False])
def test_rollback_restores_the_bucket_exactly(
    recovery: Recovery, identity: RecoveryIdentity, transfer: RecoverTask, adopted: int, staged: bool
) -> None:
    before = dict(recovery.objects)
    if staged:
        recovery.run(identity.stage_identity, transfer)
        for _ in range(adopted):
            recovery.run(identity.adopt_identity, transfer)
    for _ in range(2):
        recovery.run(identity.roll_back_identity, transfer)
    assert recovery.objects == before


def test_cleanup_leaves_only_the_active_secrets(
    recovery: Recovery, identity: RecoveryIdentity, transfer: RecoverTask
) -> None:
    recovery.run(identity.stage_identity, transfer)
    recovery.run(identity.adopt_identity, transfer)
    adopted = recovery.objects[OWN]
    task = RetireTask(
        cluster=add_to_index(recovery.cloud, recovery.record), instance_ids=("i-old",), attempt_id=ATTEMPT
    )
    for _ in range(2):
        recovery.run(identity.delete_previous_secrets, task)
    assert recovery.objects[OWN] == adopted
    assert not {STAGED, FORMER} & set(recovery.objects)
