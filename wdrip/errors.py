"""wdrip's errors: temporary failures, permanent failures and invalid input.

Every failure that leaves a client or an activity is one of these three, so that a workflow can tell what to
retry from what needs the user's action.
"""

from collections.abc import Iterator, Sequence
from enum import StrEnum
from typing import Self


class Denial(StrEnum):
    """Why the cloud denied a request."""

    CREDENTIALS = "credentials"
    """It does not accept the access key, its secret or its token."""
    PERMISSION = "permission"
    """The credentials are valid, but lack a permission."""
    ACCOUNT = "account"
    """The account has an overdue payment, or its balance is too low."""


class WdripError(Exception):
    """A failure with a message for the user."""

    denial: Denial | None = None
    """Set if the cloud has denied a request. Such a failure says nothing about a machine or a spec."""
    refused_by: object = None
    """See `wdrip.models.base.refusal.with_refusal`."""

    def denied(self, denial: Denial | None) -> Self:
        self.denial = denial
        return self


def list_causes(error: BaseException | None) -> Iterator[BaseException]:
    """Yield the error, and each one during whose handling the previous one was raised."""
    while error is not None:
        yield error
        error = error.__cause__ or error.__context__


def find_denial(error: BaseException | None) -> Denial | None:
    """Return why the cloud has denied the request that led to this error; None if it has denied none."""
    return next(
        (one.denial for one in list_causes(error) if isinstance(one, WdripError) and one.denial), None
    )


class PermanentError(WdripError):
    """A retry cannot help. The message says what the user can do."""

    remedy = ""

    def __init__(self, *args: object, remedy: str = "") -> None:
        """Append `remedy` to the message, and also keep it separate from `problem` for views."""
        super().__init__(*args)
        self.problem = super().__str__()
        if remedy:
            self.remedy, self.args = remedy, (f"{self.problem}; {remedy}",)


class QuorumBackError(PermanentError):
    """etcd regained its quorum before the recovery changed anything, so the recovery is no longer needed."""


class RecordGoneError(PermanentError):
    """The cluster's index entry is missing or stale. A caller that has a newer one writes it again."""


class TakenOverError(PermanentError):
    """Another workflow manages the cluster now. The caller must not change it any more."""


class BehindError(PermanentError):
    """The workflow is behind the bucket, because Temporal's database was restored from an earlier moment."""


class SetupFailedError(PermanentError):
    """A file or a command of the user's `nodeSetup` has failed on a machine."""


class UnresponsiveError(PermanentError):
    """A machine does not start, or takes no commands."""


class OutdatedError(PermanentError):
    """The observation behind a destructive step is too old. The next reconcile pass decides again."""


class StalledError(PermanentError):
    """Like OutdatedError, but after failed tries. It counts as a failure if it happens repeatedly."""


class TemporaryError(WdripError):
    """A retry may help, after `retry_after` seconds if the server requested a delay."""

    def __init__(self, message: str, retry_after: float | None = None) -> None:
        super().__init__(message)
        self.retry_after = retry_after


class UnreachableError(TemporaryError):
    """There was no connection: the call had no effect."""

    def refusal(self) -> "InvalidInput":
        """Convert to InvalidInput for callers that do not retry. It names the configuration to check."""
        return InvalidInput(
            "endpoints", str(self), "check the network, and `region` and `endpoints` of the provider"
        )


class InvalidInput(PermanentError):
    """Invalid input from a user. The message is one line with the field, the problem and the remedy."""

    def __init__(self, field: str, problem: str, remedy: str) -> None:
        super().__init__(f"{field}: {problem}; {remedy}")
        self.field = field
        self.problem = problem
        self.remedy = remedy


class SeveralInvalid(InvalidInput):
    """Several invalid inputs, listed in `each`. Field, problem and remedy are those of the first."""

    def __init__(self, each: Sequence[InvalidInput]) -> None:
        first = each[0]
        super().__init__(first.field, first.problem, first.remedy)
        self.each = tuple(each)
