"""Reads of a pass that may fail one by one, within the deadline of the pass."""

import time
from collections.abc import Callable
from logging import getLogger
from typing import Self, TypeVar

from wdrip.clients.errors import ThrottledError
from wdrip.clients.kubernetes.api import REACH_SECONDS, ClusterApi
from wdrip.clients.kubernetes.transport import REQUEST_SECONDS
from wdrip.errors import WdripError
from wdrip.models.observation.cluster import (
    ApiRead,
)

MAX_SECONDS = 70
"""No further read begins after this time: the pass must decide before its own deadline."""

_Result = TypeVar("_Result")

_log = getLogger(__name__)


class ApiReads:
    """Records failed reads instead of raising, as long as the API server still reaches etcd."""

    def __init__(self, api: ClusterApi) -> None:
        self.failures: dict[str, str] = {}
        """See `ClusterObservation.unreadable`."""
        self._api = api
        self._deadline = time.monotonic() + MAX_SECONDS

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        """Restore the request timeout, which `get` shortens after a slow failure."""
        self._api.request_seconds = REQUEST_SECONDS

    def get(self, name: ApiRead, read: Callable[[], _Result]) -> _Result | None:
        """Return the result of `read`, or None if it fails. Raises if the API server itself is unhealthy."""
        if time.monotonic() > self._deadline:
            self.failures[name.value] = f"cannot read {name.value}: earlier reads took over {MAX_SECONDS} s"
            return None
        # The first failure may come from one bad master behind the load balancer, so it is retried.
        retry = not self.failures
        while True:
            started = time.monotonic()
            try:
                return read()
            except WdripError as error:
                failure = str(error)
                retry = retry and not isinstance(error, ThrottledError)
            except (ValueError, TypeError, LookupError, AttributeError):
                _log.exception("cannot parse the API server's response for %s", name.value)
                failure = f"cannot read {name.value}: cannot parse the response; see the worker's log"
                retry = False
            if time.monotonic() - started > REACH_SECONDS:
                # More lists may hang, and all of them must fit into one pass.
                self._api.request_seconds = REACH_SECONDS
            self._api.check_health()
            if not retry:
                self.failures[name.value] = failure
                return None
            retry = False
