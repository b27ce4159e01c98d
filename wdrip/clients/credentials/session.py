"""A provider's current credentials, which all clients of a process share, and their renewal."""

import math
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import lru_cache
from logging import getLogger
from threading import Lock

from wdrip.clients.credentials.sources import Keys, Source, clock_error
from wdrip.clients.errors import CredentialsError, KeyRejectedError, translate_errors
from wdrip.models.config.provider import Provider

RETRY_SECONDS = 5
"""The minimum time between two requests to a credential source, so that a failing one is not flooded."""

UNKNOWN_EXPIRY_SECONDS = 120
"""How often to ask a source that does not say when its credentials expire."""

MIN_URL_SECONDS = 30
"""The shortest useful lifetime of a pre-signed URL: a command takes seconds to reach its machine."""

_log = getLogger(__name__)


class Session:
    """Renews credentials at half of their lifetime. If that fails, it uses them until they expire."""

    def __init__(self, source: Source) -> None:
        self._source = source
        self._lock = Lock()
        self._keys = source.access_key if source.is_fixed else None
        self._error: CredentialsError | None = None
        self._renew_at = math.inf if source.is_fixed else 0.0
        self._asked_at = 0.0
        self._file_version = 0

    def get_provider_name(self) -> str:
        """Name this source of credentials, as the SDKs require."""
        return "wdrip"

    def get_credentials(self) -> Keys:
        """Return valid credentials; the SDKs call this for each request. Raises CredentialsError."""
        # While one thread waits for the source, the others go on with the old credentials.
        if self._is_due() and self._lock.acquire(blocking=self._valid_keys() is None):
            try:
                # Another thread may have renewed them while this one waited for the lock.
                if self._is_due():
                    self._renew()
            finally:
                self._lock.release()
        if (keys := self._valid_keys()) is None:
            raise self._unusable_error("the token has expired")
        return keys

    def for_url(self, seconds: int) -> tuple[Keys, int]:
        """Return credentials for a pre-signed URL, and its lifetime: `seconds`, but not beyond their expiry.

        Raises CredentialsError if they are about to expire and the source has no newer ones.
        """
        keys = self.get_credentials()
        if keys.expires is None:
            return keys, seconds
        seconds_left = int(keys.expires - time.time())
        if seconds_left < min(seconds, MIN_URL_SECONDS):
            raise self._unusable_error(
                f"the token expires in {seconds_left} s, too soon for a machine to use a signed URL"
            )
        return keys, min(seconds, seconds_left)

    @contextmanager
    def translate_errors(self, action: str) -> Iterator[None]:
        """Convert SDK exceptions to wdrip's errors, and schedule a renewal if a token is rejected."""
        try:
            with translate_errors(action):
                yield
        except KeyRejectedError as error:
            source = self._source
            # A plain access key does not expire, so its rejection is a mistake in the configuration.
            if source.is_fixed and not source.access_key.token:
                raise
            if not source.is_fixed:
                self._renew_at = min(self._renew_at, self._asked_at + RETRY_SECONDS)
            # If the last renewal failed, report that failure as the cause.
            if self._error is not None:
                raise self._unusable_error("the token was rejected") from None
            # OSS also reports an expired token as an unknown key.
            problem = "has expired" if "Expired" in error.code else "has expired, was revoked, or is wrong"
            remedy = "get a new one, or let wdrip renew it" if source.is_fixed else "renew it at its source"
            raise CredentialsError(
                source.field,
                f"the key or token {problem} ({error.code})",
                f"{remedy}: see docs/reference/deployment/credentials.md",
            ) from None

    def _is_due(self) -> bool:
        """True if it is time to renew the credentials, or if the profile file has changed."""
        return time.time() >= self._renew_at or self._source.file_version() != self._file_version

    def _valid_keys(self) -> Keys | None:
        keys = self._keys
        is_valid = keys is not None and (keys.expires or math.inf) > time.time()
        return keys if is_valid else None

    def _renew(self) -> None:
        """Fetch new credentials, and schedule the next renewal. On failure, keep the previous credentials."""
        try:
            keys = self._source.fetch()
        except CredentialsError as error:
            self._error, wait = error, 0.0
            if self._valid_keys() is not None:
                _log.warning("cannot renew the credentials, so the previous ones stay in use: %s", error)
        else:
            self._keys, self._error = keys, None
            wait = UNKNOWN_EXPIRY_SECONDS if keys.expires is None else (keys.expires - time.time()) / 2
        # Check the file after the fetch, because some profiles write their new token to it.
        self._file_version = self._source.file_version()
        self._asked_at = time.time()
        self._renew_at = self._asked_at + max(wait, RETRY_SECONDS)

    def _unusable_error(self, problem: str) -> CredentialsError:
        """Return an error that explains why no credentials are usable. It is a copy, for thread safety."""
        if (error := self._error) is not None:
            return CredentialsError(error.field, error.problem, error.remedy)
        return clock_error(self._source.field, problem, "check why the source issues no new token")


def session(provider: Provider) -> Session:
    """Return the session of the provider's credentials. Nothing is fetched until a request is signed."""
    return _session(Source.of(provider))


_session = lru_cache(maxsize=256)(Session)
