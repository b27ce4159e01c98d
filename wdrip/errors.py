"""The two kinds of failure, and the one for bad input.

Every failure that crosses a boundary of wdrip is one of these three, so that a workflow can distinguish what
to retry from what needs a person.
"""

from collections.abc import Sequence


class WdripError(Exception):
    """A failure with a message written for the person who reads it."""


class PermanentError(WdripError):
    """A retry cannot help; the message says what the person can do."""


class QuorumBackError(PermanentError):
    """The lost quorum that was the only reason for a recovery is back, and nothing was disturbed yet."""


class RecordGoneError(PermanentError):
    """The index has no entry of the cluster, or an old one: whoever knows a newer one writes it again."""


class TakenOverError(PermanentError):
    """Another workflow keeps the cluster by now: the caller must not change it any more."""


class OutdatedError(PermanentError):
    """What a step would destroy was looked at too long ago: another pass decides."""


class StalledError(PermanentError):
    """The same, after tries that failed: it counts as a failure when it happens repeatedly."""


class TemporaryError(WdripError):
    """Worth a retry, after `retry_after` seconds if the other side named a time."""

    def __init__(self, message: str, retry_after: float | None = None) -> None:
        super().__init__(message)
        self.retry_after = retry_after


class UnreachableError(TemporaryError):
    """There was no connection: the call had no effect."""

    def refusal(self) -> "InvalidInput":
        """The same for callers that do not wait: which part of the configuration to check."""
        return InvalidInput(
            "endpoints", str(self), "check the network, and `region` and `endpoints` of the provider"
        )


class InvalidInput(PermanentError):
    """Bad input from a person: one line that names the field and the remedy."""

    def __init__(self, field: str, problem: str, remedy: str) -> None:
        super().__init__(f"{field}: {problem}; {remedy}")
        self.field = field
        self.problem = problem
        self.remedy = remedy


class SeveralInvalid(InvalidInput):
    """Several inputs are rejected at once; its own field, problem and remedy are the first one's."""

    def __init__(self, each: Sequence[InvalidInput]) -> None:
        first = each[0]
        super().__init__(first.field, first.problem, first.remedy)
        self.each = tuple(each)
