"""Backups install the recorders and renew their credential with few commands, and never fail over it."""

from datetime import UTC, datetime, timedelta

import pytest

from activities.machine.recorders import Recorders
from tests.activities.backup.backed_up import cloud, harness, record
from tests.activities.backup.harness import commands
from wdrip.models.backup.recorder import CredentialFacts, RecorderState, recorder_key
from wdrip.models.cluster.record import MachineRecord
from wdrip.planning.backup.recorder import is_renewal_due
from wdrip.planning.change.differences import with_value

__all__ = ["cloud", "harness", "record"]


@pytest.fixture
def recorded(harness):
    masters = [
        MachineRecord(instance_id=f"i-m{n}", private_ip=f"192.168.0.{n}", zone_id="z", role="master")
        for n in (1, 2)
    ]
    harness.record = with_value(
        with_value(harness.record, "machines", masters), "config.backup.continuous", True
    )
    return harness


def recorder_commands(harness):
    return [name for name in commands(harness.cloud) if "recorder" in name]


def renew(harness):
    harness.run(Recorders.renew, Recorders(harness.cloud.clients(), harness.record))


def test_each_master_gets_one_command_and_snapshots_carry_the_credential(recorded):
    recorded.take("first")
    assert recorded.take("second").history
    renew(recorded)
    assert recorder_commands(recorded) == ["install-recorder"] * 2


def test_a_cluster_without_the_setting_gets_nothing(harness):
    assert {"history", "settings_digest"}.isdisjoint(harness.take("first").model_dump())
    assert recorder_commands(harness) == []
    assert not [content for _, _, content in harness.cloud.machines.commands if "form-string" in content]
    assert recorder_key("c1") not in harness.objects


def test_a_failed_installation_leaves_the_backup_good_and_is_repeated(recorded):
    recorded.cloud.machines.refused = "install-recorder"
    assert recorded.take("first").good
    recorded.cloud.machines.refused = ""
    recorded.take("second")
    assert recorder_commands(recorded) == ["install-recorder"] * 4


def test_an_old_credential_is_renewed_once_between_snapshots(recorded):
    recorded.take("first")
    state = RecorderState.model_validate_json(recorded.objects[recorder_key("c1")])
    state.credential.signed_at -= timedelta(days=2)
    recorded.objects[recorder_key("c1")] = state.model_dump_json().encode()
    renew(recorded)
    renew(recorded)
    assert recorder_commands(recorded).count("renew-recorder") == 1


@pytest.mark.parametrize(
    "tokens, snapshot_minutes, most", [(True, 10, 0), (True, 1440, 50), (False, 10, 0), (False, 14_400, 2)]
)
def test_the_credential_never_expires_and_costs_few_commands_a_day(tokens, snapshot_minutes, most):
    start, present, renewals = datetime(2026, 1, 1, tzinfo=UTC), None, 0
    for minute in range(10 * 1440):
        now = start + timedelta(minutes=minute)
        left = timedelta(minutes=60 - (minute + 7) % 30) if tokens else timedelta(days=7)
        new = CredentialFacts(
            signer=str(now + left) if tokens else "key", signed_at=now, expires_at=now + left
        )
        if minute % snapshot_minutes == 0:
            present = new
        elif minute % 13 == 0 and is_renewal_due(present, new):
            present, renewals = new, renewals + 1
        assert now < present.expires_at
    assert renewals <= 10 * most
