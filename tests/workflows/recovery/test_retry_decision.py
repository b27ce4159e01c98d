"""Which failures of a recovery's stage are retried later."""

import pytest
from temporalio.api.failure.v1 import Failure
from temporalio.contrib.pydantic import pydantic_data_converter as converter

from activities.runtime.interceptor import translate
from wdrip.errors import PermanentError, TemporaryError
from workflows.recovery.stages import may_succeed_later

DENIED = 'admission webhook "guard.example.com" denied the request: no'


@pytest.mark.parametrize(
    ("error", "retried"),
    [(PermanentError(DENIED), True), (PermanentError("invalid"), False), (TemporaryError("no answer"), True)],
)
async def test_a_retry_does_not_depend_on_the_failures_message(error, retried):
    recorded = Failure()
    await converter.encode_failure(translate(error), recorded)
    for message in (DENIED, "another text"):
        recorded.message = message
        assert may_succeed_later(await converter.decode_failure(recorded)) is retried
