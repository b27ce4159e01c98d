"""A recovery never brings back the CAs and keys that a rotation has retired."""

from dataclasses import replace

import pytest

from activities.recovery import offers
from activities.recovery.identity import RecoveryIdentity
from tests.activities.indexed import add_to_index
from tests.activities.recovery.backups import task_of, with_kubernetes
from tests.activities.recovery.offers import make_offer
from tests.activities.recovery.recoveries import NEWEST, OLD, OLDER, secrets_of
from tests.wdrip.backup_entries import moment
from tests.wdrip.security.generations import bundle_when
from wdrip import names
from wdrip.errors import PermanentError
from wdrip.models.change_state.change import StageKind
from wdrip.models.change_state.rotation import Rotation, RotationPhase, Trust
from wdrip.models.recovery.plan import MAY_TRUST_RETIRED

OWN = names.secrets_key("c1")
FOLLOW_UP = [StageKind.UPDATE_CREDENTIALS, StageKind.PUBLISH_CREDENTIALS, StageKind.REWRITE_SECRETS]
PHASES = {
    "trusting": RotationPhase.STARTING,
    "issuing": RotationPhase.WAITING,
    "completed": RotationPhase.COMPLETED,
    "returning": RotationPhase.STOPPING,
    "stopped": RotationPhase.STOPPED,
}


def trust_of(bundle):
    return Trust(
        serial=bundle.serial, issuer=bundle.generation, other=bundle.other and bundle.other.generation
    )


def in_state(record, state):
    rotation, since = None, moment(OLDER)
    if state in PHASES:
        trust = trust_of(bundle_when(state))
        rotation = Rotation(phase=PHASES[state], since=since, old=1, new=2, trust=trust, settled=since)
    return with_kubernetes(record, encryptSecrets=True).model_copy(update={"rotation": rotation})


def store(recovery, name, bundle, date=""):
    key = names.backup_secrets_key(name, date) if date else names.secrets_key(name)
    recovery.objects[key] = recovery.sealed(bundle, names.secrets_key(name))


def back_up(recovery, record, state, date=OLDER):
    recovery.back_up(date, of=in_state(record, state))
    store(recovery, record.name, bundle_when(state), date)


def rotate(recovery, record, state):
    """Bring the cluster's record and secrets to the state."""
    record = in_state(record, state)
    add_to_index(recovery.cloud, record)
    store(recovery, record.name, bundle_when(state))
    if record.uid == recovery.record.uid:
        recovery.record = record


def recover(recovery, plan=None):
    """Activate the plan's secrets. Return them, and the kinds of the follow-up stages."""
    identity = RecoveryIdentity(recovery.cloud.clients())
    task = task_of(recovery, plan or make_offer(recovery, date=OLDER))
    task = task.model_copy(update={"attempt_id": task.plan.source})
    recovery.run(identity.stage_identity, task)
    result, bundle = recovery.run(identity.adopt_identity, task), recovery.opened(OWN)
    assert result.rotation.trust == trust_of(bundle)
    recovery.record = task.plan.apply_settings(recovery.record).model_copy(
        update={"rotation": result.rotation}
    )
    return bundle, [stage.kind for stage in result.follow_up]


@pytest.mark.parametrize("state", PHASES)
def test_older_backup_only_contributes_the_keys_that_decrypt(recovery, state):
    back_up(recovery, recovery.record, "original")
    plan = make_offer(recovery)
    rotate(recovery, recovery.record, state)
    if state == "completed":
        # Only the backup still has the retired keys.
        store(recovery, "c1", replace(bundle_when(state), retired=()))
    rotation = recovery.record.rotation
    bundle, stages = recover(recovery, plan)
    assert (bundle, stages, recovery.record.rotation) == (bundle_when(state), FOLLOW_UP, rotation)


@pytest.mark.parametrize(("state", "stages"), [("completed", []), ("issuing", []), ("trusting", FOLLOW_UP)])
def test_current_backup_needs_a_follow_up_only_in_an_unfinished_step(recovery, state, stages):
    back_up(recovery, recovery.record, state)
    rotate(recovery, recovery.record, state)
    assert recover(recovery)[1] == stages


@pytest.mark.parametrize("fault", ["lost", "damaged", "stale"])
def test_unusable_secrets_are_rebuilt_from_the_newest_backup_or_refused(recovery, fault):
    back_up(recovery, recovery.record, "original")
    recovery.record = in_state(recovery.record, "completed")
    store(recovery, "c1", bundle_when("original"))
    if fault == "lost":
        del recovery.objects[OWN]
    elif fault == "damaged":
        recovery.objects[OWN] = recovery.objects[OWN][:-9]
    with pytest.raises(PermanentError, match="nor a backup has"):
        make_offer(recovery)
    back_up(recovery, recovery.record, "trusting", NEWEST)
    assert recover(recovery)[0] == bundle_when("completed")


def test_machines_are_updated_again_if_the_new_generation_was_lost(recovery):
    back_up(recovery, recovery.record, "original")
    rotate(recovery, recovery.record, "trusting")
    del recovery.objects[OWN]
    assert trust_of(recover(recovery)[0]) == Trust(serial=2, issuer=1, other=2)
    assert recovery.record.rotation.settled is None


def test_stale_record_follows_the_secrets(recovery):
    back_up(recovery, recovery.record, "original")
    store(recovery, "c1", bundle_when("completed"))
    assert recover(recovery) == (bundle_when("completed"), FOLLOW_UP)


@pytest.mark.parametrize("state", PHASES)
def test_transfer_probes_with_and_takes_the_sources_current_credentials(recovery, monkeypatch, state):
    probed = []
    monkeypatch.setattr(offers, "is_responding", lambda _clients, _source, keys: bool(probed.append(keys)))
    back_up(recovery, recovery.old, "original")
    rotate(recovery, recovery.old, state)
    plan, source = make_offer(recovery, OLD), bundle_when(state)
    bundle, stages = recover(recovery, plan)
    assert MAY_TRUST_RETIRED not in plan.refused
    assert (bundle.ca_bundle, stages, probed) == (source.ca_bundle, FOLLOW_UP, [source])
    assert not {keys.kubeadm_token for keys in bundle.trusted} & {
        keys.kubeadm_token for keys in source.trusted
    }
    expected = {"returning": RotationPhase.STARTING, "stopped": RotationPhase.COMPLETED}
    assert recovery.record.rotation.after_publishing(moment(NEWEST)).phase is (PHASES | expected)[state]


@pytest.mark.parametrize("is_name_reused", [False, True])
def test_deleted_source_gives_its_newest_backups_credentials_with_a_warning(recovery, is_name_reused):
    back_up(recovery, recovery.old, "original")
    back_up(recovery, recovery.old, "completed", NEWEST)
    if is_name_reused:
        rotate(recovery, recovery.old.model_copy(update={"uid": "uid-later"}), "stopped")
    plan = make_offer(recovery, OLD, date=OLDER)
    assert MAY_TRUST_RETIRED in plan.refused
    assert recover(recovery, plan)[0].ca_bundle == bundle_when("completed").ca_bundle
    del recovery.objects[names.backup_secrets_key(OLD, NEWEST)]
    recovery.record = in_state(recovery.record, "original")
    store(recovery, "c1", secrets_of("c1"))
    assert MAY_TRUST_RETIRED in make_offer(recovery, OLD, date=OLDER).refused


def test_approval_does_not_cover_a_warning_that_was_not_shown(recovery):
    back_up(recovery, recovery.old, "original")
    rotate(recovery, recovery.old, "completed")
    plan = make_offer(recovery, OLD)
    del recovery.objects[names.secrets_key(OLD)]
    assert not make_offer(recovery, OLD).is_equivalent_to(plan)
    with pytest.raises(PermanentError, match="plan the recovery again"):
        recover(recovery, plan)


def test_targets_retired_credentials_do_not_return_after_a_transfer(recovery):
    back_up(recovery, recovery.record, "original")
    recovery.back_up(of=recovery.old)
    rotate(recovery, recovery.record, "completed")
    assert recover(recovery, make_offer(recovery, OLD))[0].serial > bundle_when("completed").serial
    assert recover(recovery)[0].ca_bundle == secrets_of(OLD).ca_bundle
    del recovery.objects[OWN]
    with pytest.raises(PermanentError, match="nor a backup has"):
        make_offer(recovery)


def test_copy_does_not_bring_back_what_the_target_has_retired(recovery):
    back_up(recovery, recovery.old, "original")
    rotate(recovery, recovery.record, "completed")
    assert recover(recovery, make_offer(recovery, OLD))[0].ca_bundle == bundle_when("completed").ca_bundle


def test_key_for_secrets_is_left_out_if_the_source_got_it_after_the_backup(recovery):
    recovery.back_up(of=recovery.old)
    rotate(recovery, recovery.old, "issuing")
    bundle, stages = recover(recovery, make_offer(recovery, OLD))
    assert ([keys.secretbox_key for keys in bundle.trusted], stages) == (["", ""], FOLLOW_UP[:2])


@pytest.mark.parametrize("is_lost", [False, True])
def test_failed_transfer_leaves_the_secrets_as_they_were(recovery, is_lost):
    back_up(recovery, recovery.old, "completed")
    if is_lost:
        del recovery.objects[OWN]
    identity, task = RecoveryIdentity(recovery.cloud.clients()), task_of(recovery, make_offer(recovery, OLD))
    before = dict(recovery.objects)
    for stage in (identity.stage_identity, identity.adopt_identity, *[identity.roll_back_identity] * 2):
        recovery.run(stage, task)
    assert recovery.objects == before
