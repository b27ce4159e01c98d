"""Activities that write secrets wait for a key rotation, and encrypt with the active key."""

import pytest

from activities.create.secrets import Secrets
from activities.delete.teardown import BucketObjects
from activities.recovery.identity import RecoveryIdentity
from activities.tasks import SecretsTask
from tests.activities.recovery.recoveries import Recovery
from wdrip import names
from wdrip.errors import TemporaryError
from wdrip.models.keys import KeyIndex
from wdrip.security.encryption import load_key, read_key_id
from wdrip.security.key_file import MasterKey
from wdrip.store.keys.index import update_index
from wdrip.store.keys.secrets_lock import rotation_lock


def calls(recovery):
    clients, task = recovery.cloud.clients(), recovery.task(recovery.back_up(of=recovery.old))
    identity = RecoveryIdentity(clients)
    return [
        (Secrets(clients).issue_secrets, SecretsTask(record=recovery.record, token_reference=None)),
        (identity.stage_identity, task),
        (identity.adopt_identity, task),
        (identity.roll_back_identity, task),
        (BucketObjects(clients).remove_secrets, recovery.record),
    ]


def test_secrets_are_not_written_while_a_rotation_holds_the_lock(recovery: Recovery):
    for activity, argument in calls(recovery):
        before = dict(recovery.objects)
        with (
            rotation_lock(recovery.cloud.bucket(""), recovery.record.name, "user").hold(),
            pytest.raises(TemporaryError, match="wdrip key rotate"),
        ):
            recovery.run(activity, argument)
        assert recovery.objects == before
        recovery.run(activity, argument)
        assert recovery.objects != before


def test_secrets_are_encrypted_with_the_active_key_wherever_it_is_in_the_file(recovery: Recovery):
    writers, provider, new = calls(recovery)[:3], recovery.cloud.provider(""), MasterKey.generate()
    old = load_key(provider)
    provider.encryption_key_file.write_text(old.with_key(new).text(), encoding="ascii")
    update_index(
        recovery.cloud.bucket(""), lambda _: KeyIndex.of([old.id]).with_pending(new.id).with_active(new.id)
    )
    for activity, argument in writers:
        recovery.run(activity, argument)
        own = (content for key, content in recovery.objects.items() if key.startswith(names.SECRETS_PREFIX))
        assert {read_key_id(content) for content in own} == {new.id}
