"""Failures that the credentials caused delay nothing once the credentials are replaced."""

from datetime import timedelta

import pytest
from temporalio.testing import ActivityEnvironment

from activities.support.waiting import Pending, wait_for
from tests.world.adversarial.cloud_errors import cloud_error
from tests.world.adversarial.history import POOL, Workers
from tests.world.adversarial.neighbours.cloud import Ecs
from tests.world.adversarial.neighbours.history import SharedStage
from wdrip.clients.errors import CredentialsError
from wdrip.errors import Denial, PermanentError
from wdrip.models.reconcile.cause import Cause

MINUTE = timedelta(minutes=1)


def deny(patch: pytest.MonkeyPatch, stage: SharedStage, call: str, code: str) -> list[str]:
    """Let that call fail for the present access key. Returns the list to which each denial is added."""
    key, allowed, denials = stage.cluster.access_key, getattr(Ecs, call), []

    def checked(*arguments, **keywords):
        if stage.cluster.access_key != key:
            return allowed(*arguments, **keywords)
        denials.append(call)
        raise cloud_error(code)

    patch.setattr(Ecs, call, checked)
    return denials


@pytest.mark.parametrize("code", ["InvalidAccessKeyId.Inactive", "Forbidden.RAM"])
@pytest.mark.parametrize(("call", "size", "tries"), [("delete_instance", 1, 1), ("run_instance", 3, 5)])
def test_new_credentials_end_the_backoff(monkeypatch, call, size, tries, code) -> None:
    with SharedStage(1, 2) as stage:
        denials = deny(monkeypatch, stage, call, code)
        stage.happen([Workers(0, size)])
        stage.run(20 * MINUTE, until=lambda: len(denials) >= tries)
        assert len(stage.cluster.workers(POOL)) == 2

        stage.cluster.access_key, replaced = "LTAI-second", stage.cluster.now()
        stage.run(20 * MINUTE, until=lambda: len(stage.cluster.workers(POOL)) == size)
        assert len(stage.cluster.workers(POOL)) == size
        assert stage.cluster.now() - replaced < 3 * MINUTE


def test_a_missing_permission_backs_off_while_the_credentials_stay(monkeypatch) -> None:
    with SharedStage(1, 2) as stage:
        denials = deny(monkeypatch, stage, "delete_instance", "Forbidden.RAM")
        stage.happen([Workers(0, 1)])
        stage.run(20 * MINUTE)
        assert len(denials) == 1


@pytest.mark.parametrize(
    ("code", "details", "denial"),
    [
        ("InvalidAccessKeyId.NotFound", {}, Denial.CREDENTIALS),
        ("InvalidSecurityToken.Expired", {}, Denial.CREDENTIALS),
        ("SignatureDoesNotMatch", {}, Denial.CREDENTIALS),
        ("Forbidden.RAM", {}, Denial.PERMISSION),
        ("Forbidden.RAM", {"AuthAction": "ecs:DeleteInstance"}, Denial.PERMISSION),
        ("Forbidden.RAM", {"AuthAction": "ecs:X", "NoPermissionType": "ExplicitDeny"}, Denial.PERMISSION),
        ("InvalidOperation.DeletionProtection", {}, ""),
        ("OperationDenied.NoStock", {}, ""),
    ],
)
def test_the_clients_errors_are_recognized_as_denials(code, details, denial) -> None:
    assert Cause.from_error(cloud_error(code, access_denied_detail=details)).denial == denial


@pytest.mark.parametrize("field", ["securityToken", "credentials.profile", "credentials.assumeRole"])
def test_unusable_credentials_of_any_source_are_a_denial(field) -> None:
    error = CredentialsError(field, "the key or token has expired", "renew it")
    with pytest.raises(PermanentError, match="waited") as raised:
        ActivityEnvironment().run(wait_for, "a start", lambda: Pending.after(error), "try again")
    assert Cause.from_error(raised.value).denial == Denial.CREDENTIALS


def test_a_message_that_only_quotes_a_denial_is_none() -> None:
    assert not Cause.from_error(PermanentError("a command printed: Account.Arrearage")).denial
