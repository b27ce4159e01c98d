"""The writes of one status report, each of which succeeds or fails independently."""

import time
from collections.abc import Callable

from wdrip.clients.errors import ConflictError, extract_refusal
from wdrip.errors import TemporaryError, UnreachableError, WdripError

MAX_SECONDS = 15
"""Only essential writes begin after this time: a webhook that hangs takes seconds for each."""


class IncompleteStatusError(TemporaryError):
    """Some writes of a status report were not made; all others were."""

    def __init__(self, errors: list[str]) -> None:
        super().__init__("; ".join(errors) or "some writes are left for the next pass")
        self.errors = errors


class ApiWrites:
    """Records failed writes instead of raising."""

    def __init__(self) -> None:
        self.errors: list[str] = []
        self._complete = True
        self._skipped_kinds: set[str] = set()
        self._deadline = time.monotonic() + MAX_SECONDS

    def attempt(
        self, kind: str, write: Callable[[], object], *, fail_fast: bool = False, essential: bool = False
    ) -> None:
        """Call `write`. Raises UnreachableError if the API server cannot be reached.

        kind: after a failure that is not specific to one object, further writes of this kind are skipped.
        fail_fast: skip them after any failure. essential: try this write however long the others took.
        """
        if kind in self._skipped_kinds or (time.monotonic() > self._deadline and not essential):
            self._complete = False
            return
        try:
            write()
        except UnreachableError:
            raise
        except ConflictError:
            # Another writer changed the object since it was read, which is routine.
            self._complete = False
        except WdripError as error:
            self.errors.append(str(error))
            refusal = extract_refusal(error)
            if fail_fast or (refusal.unreachable if refusal else isinstance(error, TemporaryError)):
                self._skipped_kinds.add(kind)

    def finish(self) -> None:
        """Raise IncompleteStatusError unless every write was made."""
        if self.errors or not self._complete:
            raise IncompleteStatusError(self.errors)
