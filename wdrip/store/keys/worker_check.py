"""Checks that a worker has the encryption key of each bucket, keeps its wrapped copy, and reports the
worker's keys during a rotation."""

import asyncio
from collections import defaultdict
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cache
from logging import getLogger

from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.errors import InvalidInput, PermanentError, TemporaryError, WdripError
from wdrip.models.base.stored import NotUnderstoodError
from wdrip.models.config.provider import ENV_CONTEXT, Provider, WdripConfig
from wdrip.models.keys import KeyIndex, WorkerKeys
from wdrip.security.encryption import lacks_keys, load_key
from wdrip.security.key_file import FIELD, is_missing
from wdrip.store.keys.index import read_index
from wdrip.store.keys.master_key import (
    WrongKeyError,
    generation_disabled_error,
    record_index,
    require_active_key,
    require_bucket_without_key,
    resolve_key_index,
)
from wdrip.store.keys.restore import restore_key_file
from wdrip.store.keys.signed_bucket import SignedBucket
from wdrip.store.keys.upkeep import WrappedKeyUpkeep

CHECK_SECONDS = 10.0
"""Interval between checks, and so the time that a rotation waits for a worker's report."""

_TIMEOUT_SECONDS = 20

_log = getLogger("wdrip.worker")
_bucket = cache(SignedBucket)


class KeyWatch:
    """Checks a worker's keys at its start and while it runs.

    The worker needs the key of every provider in its configuration or, with $WDRIP_CONTEXT, of that one.
    An unreachable bucket proves nothing, and is checked again later.
    """

    def __init__(self, environment: Mapping[str, str], identity: str) -> None:
        self._environment = environment
        self._identity = identity
        self._verified_providers = set[str]()
        """The providers whose key file has matched their bucket at least once."""
        self._upkeep = defaultdict[tuple[str, str], WrappedKeyUpkeep](WrappedKeyUpkeep)
        """By provider and bucket."""
        # Avoid the loop's default executor: a stopping worker must not wait for an unreachable bucket.
        self._threads = ThreadPoolExecutor(thread_name_prefix="keys")

    async def require(self) -> None:
        """Check the encryption keys at startup, and raise PermanentError if the worker must not start.

        A missing or wrong key is only logged if another provider's key works, so that the worker still heals
        that provider's clusters. Raises InvalidInput if invalid settings leave no provider to check.
        """
        config = WdripConfig.load(self._environment)
        required, optional = self._providers(config)
        if not required and not optional:
            for unusable in config.find_unusable_providers().values():
                raise unusable
        errors = await self._check_all(config, required)
        _require_key_file_or_generation(required, errors)
        for provider_name, error in errors.items():
            if not _is_key_error(error):
                # For example, the bucket is unreachable. `watch` checks it again.
                continue
            if not self._verified_providers:
                raise _not_ready_error(provider_name, error)
            _log.warning("%s", _describe(provider_name, error))

    async def watch(self) -> None:
        """Check the encryption keys periodically, and log each new problem once.

        Raises PermanentError, which stops the worker, if every required provider has a fatal key error.
        """
        logged = set[str]()
        while True:
            await asyncio.sleep(CHECK_SECONDS)
            try:
                config = WdripConfig.load(self._environment)
                required, optional = self._providers(config)
            except InvalidInput:
                # The activities report a broken configuration.
                continue
            problems = await self._check_all(config, [*required, *optional])
            self._raise_if_all_fatal(required, problems)
            warnings = _warnings_by_subject(problems, config)
            for subject in warnings.keys() - logged:
                _log.warning("%s", warnings[subject])
            logged = set(warnings)

    def _raise_if_all_fatal(self, providers: list[Provider], errors: Mapping[str, WdripError]) -> None:
        """If every provider has a fatal error, raise PermanentError for the first of them."""
        provider_names = [provider.key for provider in providers]
        if provider_names and all(self._is_fatal(name, errors.get(name)) for name in provider_names):
            raise _not_ready_error(provider_names[0], errors[provider_names[0]])

    def _providers(self, config: WdripConfig) -> tuple[list[Provider], list[Provider]]:
        """Return the providers whose key is required, and the other providers whose key file exists."""
        selected = None
        # Every provider is required, unless the environment selects a valid context: then only its provider.
        with suppress(InvalidInput):
            selected = config.current_provider_key if config.environment.get(ENV_CONTEXT) else None
        required, optional = list[Provider](), list[Provider]()
        for entry in config.file.providers:
            # Skip a provider that has no access key, or whose key file is below an unknown `~user`.
            with suppress(InvalidInput, RuntimeError):
                provider = config.provider(entry.name)
                if selected in (None, entry.name):
                    required.append(provider)
                elif not is_missing(provider.encryption_key_file):
                    optional.append(provider)
        return required, optional

    async def _check_all(self, config: WdripConfig, providers: list[Provider]) -> dict[str, WdripError]:
        """Check the providers in parallel, and return the errors by provider name."""

        async def find_problem(provider: Provider) -> WdripError | None:
            check = asyncio.get_running_loop().run_in_executor(self._threads, self._check, config, provider)
            try:
                await asyncio.wait_for(check, _TIMEOUT_SECONDS)
            except TimeoutError:
                return TemporaryError(f"bucket {provider.bucket} does not answer")
            except WdripError as error:
                return error
            except Exception as error:  # noqa: BLE001 - a bug here must not stop healing
                return TemporaryError(f"unexpected {type(error).__name__}: {error}")
            return None

        errors = await asyncio.gather(*(find_problem(provider) for provider in providers))
        return {provider.key: error for provider, error in zip(providers, errors, strict=True) if error}

    def _check(self, config: WdripConfig, provider: Provider) -> None:
        """Raise InvalidInput unless the provider's key file has the encryption key that its bucket uses.

        The bucket's key index names that key; a missing index is written after a successful check. A missing
        file is restored if possible. During a key rotation, this also reports which keys the file has.
        """
        bucket, path = _bucket(provider), provider.encryption_key_file
        if not is_missing(path):
            # A damaged file is rejected even if the bucket is unreachable.
            load_key(provider)
        restore_key_file(provider, bucket, lambda: config, _log.warning)
        stored = None
        # If a newer version wrote the index, `resolve_key_index` derives one instead.
        with suppress(NotUnderstoodError):
            stored = read_index(bucket)
        index = stored or resolve_key_index(bucket)
        if index is None:
            # The bucket has no encryption key yet.
            return
        # Read the file after the bucket: a new key is written to the file first, so it cannot seem missing.
        if lacks_keys(provider):
            self._report(bucket, index, [])
            # The bucket has a key, so this raises the error that explains the missing file.
            require_bucket_without_key(path, bucket)
        keys = load_key(provider)
        self._report(bucket, index, keys.ids)
        require_active_key(keys, index, path, bucket.name)
        self._verified_providers.add(provider.key)
        if stored is None:
            record_index(bucket, index)
        upkeep = self._upkeep[provider.key, provider.bucket]
        upkeep.run(provider, bucket, keys, index, may_add=self._is_workers_own(config, provider, upkeep))

    def _is_workers_own(self, config: WdripConfig, provider: Provider, upkeep: WrappedKeyUpkeep) -> bool:
        """True if the worker manages the bucket's clusters with this provider's access key.

        The worker may share its configuration with a user, whose other providers may have lesser access keys.
        """
        required, optional = self._providers(config)
        if provider not in required:
            return False
        is_only_one = [other.bucket for other in (*required, *optional)].count(provider.bucket) == 1
        return is_only_one or upkeep.manages_clusters(provider, _bucket(provider))

    def _report(self, bucket: Bucket, index: KeyIndex, fingerprints: list[str]) -> None:
        """During a rotation, tell `wdrip key rotate` through the bucket which keys this worker has."""
        if index.rotating_to:
            report = WorkerKeys(identity=self._identity, fingerprints=tuple(fingerprints))
            bucket.put(names.key_report_key(self._identity), report.model_dump_json().encode())

    def _is_fatal(self, provider: str, error: WdripError | None) -> bool:
        """True if the provider's error is a reason to stop the worker."""
        if isinstance(error, WrongKeyError):
            return True
        # A key file that has worked and then disappears is tolerated, because taking backups needs no key.
        return _is_key_error(error) and provider not in self._verified_providers


def _require_key_file_or_generation(providers: list[Provider], errors: Mapping[str, WdripError]) -> None:
    """Raise PermanentError if no provider has an encryption key file, and wdrip may not generate one."""
    if not providers:
        return
    # Key generation is one setting for all providers, so the first one represents them.
    first = providers[0]
    if not first.generates_key and all(lacks_keys(provider) for provider in providers):
        error = errors.get(first.key)
        if error is None or not _is_key_error(error):
            error = generation_disabled_error(first.encryption_key_file)
        raise _not_ready_error(first.key, error)


def _is_key_error(error: WdripError | None) -> bool:
    return isinstance(error, InvalidInput) and error.field == FIELD


def _warnings_by_subject(problems: Mapping[str, WdripError], config: WdripConfig) -> dict[str, str]:
    """Return the warnings to log, each under a key that stays the same while its problem lasts."""
    # The text of a bucket's error cannot be the key, because it differs with each request.
    lines = {f"{key}/{_is_key_error(error)}": _describe(key, error) for key, error in problems.items()}
    files = (line.partition(": ")[2] for line in config.make_private())  # Without `note:` or `warning:`.
    return lines | {line: line for line in (*config.warnings(), *files)}


def _describe(provider: str, error: WdripError) -> str:
    if _is_key_error(error):
        return f"the secrets of provider {provider} cannot be decrypted: {error}"
    return f"the encryption key of provider {provider} could not be compared with its bucket: {error}"


def _not_ready_error(provider: str, error: WdripError) -> PermanentError:
    return PermanentError(f"not ready: provider {provider}: {error}")
