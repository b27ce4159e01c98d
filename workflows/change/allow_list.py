"""The child workflow that changes who may connect to a running cluster's API server."""

import asyncio
from datetime import timedelta

from temporalio import workflow
from temporalio.exceptions import ApplicationError, FailureError, is_cancelled_exception

with workflow.unsafe.imports_passed_through():
    from activities.create.api_access import AllowListChange, ApiAccess
    from wdrip.models.cluster.record import ClusterRecord
from workflows.common.failures import describe_failure, failure_type
from workflows.common.run_activity import run_activity, run_shielded

UPDATE_DEADLINE = timedelta(minutes=15)
CHECK_DEADLINE = timedelta(minutes=1)
"""The timeout of the access check. A wrong allow-list locks wdrip out this long before its rollback."""
RESTORE_DEADLINE = timedelta(hours=1)


@workflow.defn(name="ChangeAllowList")
class ChangeAllowList:
    """Applies an allow-list, and restores the old one if a Temporal worker can no longer connect.

    The caller must exclude other changes of the cluster, and store `changed_record` afterwards: every later
    update of the stack takes the list from the record.
    """

    @workflow.run
    async def run(self, change: AllowListChange) -> None:
        """Apply the allow-list. Restore the previous one on failure, lock-out or cancellation."""
        # Access is not checked first, because the new list may be meant to admit a locked-out worker.
        changed = change.changed_record
        try:
            await run_activity(ApiAccess.set_allow_list, changed, "Apply the allow-list", UPDATE_DEADLINE)
            summary = "Check that a Temporal worker still reaches the API server"
            await run_activity(ApiAccess.check_api_access, changed, summary, CHECK_DEADLINE)
        except (FailureError, asyncio.CancelledError) as error:
            outcome = await run_shielded(_restore(change.record), lambda: None)
            if is_cancelled_exception(error) and outcome is _RESTORED:
                raise
            why = "cancelled" if is_cancelled_exception(error) else describe_failure(error)
            raise ApplicationError(
                f"{why}; {outcome}", type=failure_type(error), non_retryable=True
            ) from None


_RESTORED = "the previous allow-list applies again"


async def _restore(record: ClusterRecord) -> str:
    """Restore the previous allow-list and describe the outcome. This needs only ROS, not the API server."""
    try:
        await run_activity(
            ApiAccess.set_allow_list, record, "Restore the previous allow-list", RESTORE_DEADLINE
        )
    except FailureError as error:
        return (
            f"the previous allow-list could not be restored ({describe_failure(error)}); correct the access "
            f"control list {record.name}-apiserver in the CLB console"
        )
    return _RESTORED
