"""Loads `~/.wdrip/config`, and resolves its providers with the environment."""

import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import lru_cache
from pathlib import Path
from typing import Literal, Self

from pydantic import SecretStr

from wdrip.errors import InvalidInput
from wdrip.models.base.files.characters import find_non_ascii, hide_secret
from wdrip.models.base.files.paths import exists, expand_home, expand_path, find_path_mistake
from wdrip.models.base.files.permissions import make_private
from wdrip.models.base.files.source import Source
from wdrip.models.base.files.typed import DUPLICATE
from wdrip.models.base.parsing import Mistake, read_with_mistakes, reject_mistakes
from wdrip.models.config import spellings
from wdrip.models.config.compose_tls import compose_warnings
from wdrip.models.config.config_file import (
    ENV_KEY_ID,
    ENV_KEY_SECRET,
    ConfigFile,
    Endpoints,
    ProviderEntry,
    ProviderValue,
)
from wdrip.models.config.credentials import ENV_TOKEN, Credentials

DEFAULT_PATH = "~/.wdrip/config"

ENV_CONFIG = "WDRIP_CONFIG"
ENV_CONTEXT = "WDRIP_CONTEXT"
ENV_GENERATE_KEY = "WDRIP_GENERATE_KEY"

_NAMES = ("name", "provider-key", "current-context")


@dataclass(frozen=True)
class Provider:
    """One provider, resolved from file, environment and defaults."""

    key: str
    """E.g. `alibaba.dev`."""
    access_key_id: str
    access_key_secret: SecretStr
    bucket: str
    region: str
    endpoints: Endpoints
    encryption_key_file: Path
    version_policy: Literal["exact", "nearest"]
    generates_key: bool = True
    """True if a bucket's first create may generate the key file. False in the container image."""
    require_signed_packages: bool = False
    security_token: SecretStr | None = None
    credentials: Credentials = field(default_factory=Credentials)
    """If these credentials have a source, the access key is empty."""

    @property
    def account(self) -> str:
        """An identifier of the account within this process. It stays the same when temporary keys rotate."""
        return self.key if self.security_token or not self.access_key_id else self.access_key_id

    @property
    def sts_endpoint(self) -> str:
        return self.endpoints.shared(self.endpoints.sts) or f"https://sts.{self.region}.aliyuncs.com"

    @property
    def oss_endpoint(self) -> str:
        """URL of OSS as this process reaches it."""
        return self.endpoints.oss or f"https://oss-{self.region}.aliyuncs.com"

    @property
    def oss_internal_endpoint(self) -> str:
        """URL of OSS as the cluster's machines reach it: not over the public network, and free of charge."""
        return self.endpoints.oss_internal or f"https://oss-{self.region}-internal.aliyuncs.com"

    def with_bucket(self, bucket: str, region: str) -> "Provider":
        """Return the same account with another bucket, optionally in another region (empty: the same).

        Internal endpoints do not reach another region, so the public endpoint is used there.
        """
        # A custom domain is bound to one bucket.
        domain = self.endpoints.oss_domain if "{bucket}" in (self.endpoints.oss_domain or "") else None
        endpoints = self.endpoints.model_copy(update={"oss_domain": domain})
        if region in ("", self.region):
            return replace(self, bucket=bucket, endpoints=endpoints)
        # A configured endpoint that does not contain the region is used for all regions.
        public = self.oss_endpoint.replace(self.region, region).replace("-internal.", ".")
        endpoints = endpoints.model_copy(update={"oss": public, "oss_internal": public})
        return replace(self, bucket=bucket, region=region, endpoints=endpoints)


@dataclass(frozen=True)
class WdripConfig:
    """The configuration file as read; the environment overrides it."""

    path: Path
    file: ConfigFile
    environment: Mapping[str, str] = field(repr=False)
    context: str | None = None
    """The value of --context; None if the environment or the file selects the context."""
    mistakes: tuple[Mistake, ...] = ()
    """They stop only those who use their provider, or Temporal: see `require_usable`."""

    @classmethod
    def load(cls, environment: Mapping[str, str] | None = None, context: str | None = None) -> Self:
        """Read the file that $WDRIP_CONFIG names, or else `~/.wdrip/config`.

        Raises InvalidInput if it is missing, unreadable or invalid.
        """
        environment = os.environ if environment is None else environment
        path = expand_home(environment.get(ENV_CONFIG) or DEFAULT_PATH, environment)
        try:
            source = Source.read(path)
        except FileNotFoundError:
            remedy = "write it as in docs/get-started/install.md, or start the local cloud with `wdrip up`"
            raise InvalidInput(str(path), "there is no configuration file", remedy) from None
        except OSError as error:
            raise InvalidInput(str(path), f"cannot be read ({error.strerror})", "fix the file") from None
        variables = dict(environment)
        names = frozenset(name for name, value in variables.items() if value)
        file, mistakes = _parse(source, names)
        return cls(path, file, variables, context, mistakes)

    def resolve_path(self, key: str, text: str) -> Path:
        """Resolve the path `text` of the setting `key`: `~` and variables are expanded, and a relative path
        starts at this file's folder. Raises InvalidInput if a variable is not set."""
        return expand_path(key, text, self.path.absolute().parent, self.environment)

    def make_private(self) -> list[str]:
        """Make this file and the providers' key files private. Return the lines for the user."""
        paths = [self.path]
        for entry in self.file.providers:
            with suppress(InvalidInput):
                paths.append(self._resolve_key_file("", entry.provider.value.encryption_key_file))
        return list(filter(None, map(make_private, dict.fromkeys(paths))))

    def _resolve_key_file(self, key: str, text: str) -> Path:
        """Resolve the key file's path. Raises InvalidInput for a mistake in it, unless a key is there.

        Earlier releases have created keys at such paths, and those keys must stay in use.
        """
        try:
            path = self.resolve_path(key, text)
        except InvalidInput:
            if not exists(path := expand_home(text, self.environment).absolute()):
                raise
        if (cause := find_path_mistake(text)) and not exists(path):
            raise InvalidInput(key, cause[0], f"{cause[1]} ({self.path})")
        return path

    def require_usable(self, *section: str | int) -> None:
        """Raise InvalidInput if a section such as `temporal` has a mistake."""
        reject_mistakes(item for item in self.mistakes if item.location[: len(section)] == section)

    def _reject_mistaken_names(self) -> None:
        """Raise InvalidInput for an unusual name, which is a mistake only if a reference does not match."""
        reject_mistakes(item for item in self.mistakes if item.location[-1] in _NAMES)

    def find_unusable_providers(self) -> dict[str, InvalidInput]:
        """Return the error of each provider that has a mistake, by the provider's key."""
        errors = {}
        for index, entry in enumerate(self.file.providers):
            try:
                self.require_usable("providers", index, "provider")
                field = f"providers[{index}].provider.value.encryptionKeyFile"
                self._resolve_key_file(field, entry.provider.value.encryption_key_file)
            except InvalidInput as error:
                errors[entry.name] = error
        return errors

    def warnings(self) -> list[str]:
        """Return a line for each provider that a mistake makes unusable. Commands report it on first use."""
        return [
            f"provider {key} is not used: {why}" for key, why in self.find_unusable_providers().items()
        ] + compose_warnings(self.path, self.environment)

    def require_as_usable_as(self, previous: "WdripConfig") -> None:
        """Raise InvalidInput if an edit has broken the `temporal` section or a previously usable provider."""
        self.require_usable("temporal")
        for key, error in self.find_unusable_providers().items():
            was_there = any(entry.name == key for entry in previous.file.providers)
            if was_there and key not in previous.find_unusable_providers():
                raise error

    @property
    def current_provider_key(self) -> str:
        """The current context's provider key. Raises InvalidInput if the context is unset or unknown."""
        name, where = self._current()
        known = ", ".join(entry.name for entry in self.file.contexts) or "none"
        for entry in self.file.contexts:
            if entry.name == name:
                return entry.context.provider_key
        self._reject_mistaken_names()
        raise InvalidInput(where, f"there is no context {name}", f"name one of: {known}")

    @property
    def current_context(self) -> str:
        """The context from --context, $WDRIP_CONTEXT or `current-context`, in this order. Raises
        InvalidInput."""
        return self._current()[0]

    def _current(self) -> tuple[str, str]:
        """Return the context's name, and where it is set."""
        sources = (
            ("--context", self.context),
            (ENV_CONTEXT, self.environment.get(ENV_CONTEXT)),
            ("current-context", self.file.current_context),
        )
        for where, name in sources:
            if name:
                return name, where
        known = ", ".join(entry.name for entry in self.file.contexts) or "none"
        raise InvalidInput("current-context", "is not set", f"name one of the contexts: {known}")

    def provider(self, key: str | None = None) -> Provider:
        """Return the provider with this key, or the current context's.

        Raises InvalidInput when there is none of that key, or it has no credentials or an unusable value.
        """
        key = key or self.current_provider_key
        for index, entry in enumerate(self.file.providers):
            if entry.name == key:
                self.require_usable("providers", index, "provider")
                return self._resolve(entry, f"providers[{index}].provider.value")
        known = ", ".join(entry.name for entry in self.file.providers) or "none"
        self._reject_mistaken_names()
        raise InvalidInput("providers", f"there is no provider {key} in {self.path}", f"known: {known}")

    def _resolve(self, entry: ProviderEntry, where: str) -> Provider:
        """Combine a provider's entry with the environment variables, which override its access key."""
        value = entry.provider.value
        key_id, secret, token, credentials = self._resolve_credentials(value, where)
        return Provider(
            key=entry.name,
            access_key_id=key_id,
            access_key_secret=secret,
            bucket=value.bucket_name,
            region=value.region,
            endpoints=value.endpoints,
            encryption_key_file=self._resolve_key_file(
                f"{where}.encryptionKeyFile", value.encryption_key_file
            ),
            version_policy=value.version_policy,
            generates_key=self.environment.get(ENV_GENERATE_KEY, "").lower() not in ("0", "false"),
            require_signed_packages=value.require_signed_packages,
            security_token=token,
            credentials=credentials.with_paths(
                lambda path: str(self.resolve_path(f"{where}.credentials", path))
            ),
        )

    def _resolve_credentials(
        self, value: ProviderValue, where: str
    ) -> tuple[str, SecretStr, SecretStr | None, Credentials]:
        """Return the access key's id, secret and token, and the credentials. Raises InvalidInput.

        A source (a profile, URI, OIDC or instance role) replaces the access key, which is then empty. The
        precedence is: the file's source, the environment's key, the file's key, the environment's source.
        """
        credentials = value.credentials
        file_has_key = value.access_key_id or value.access_key_secret or value.security_token
        if credentials.source and file_has_key:
            problem = "is set beside an access key"
            raise InvalidInput(f"{where}.credentials.{credentials.source}", problem, "keep one of them")
        key_id = self.environment.get(ENV_KEY_ID) or value.access_key_id
        secret = self.environment.get(ENV_KEY_SECRET) or value.access_key_secret
        if not (credentials.source or key_id or secret):
            credentials = credentials.with_environment(self.environment)
        for name, setting, variable in (
            ("accessKeyId", key_id, ENV_KEY_ID),
            ("accessKeySecret", secret, ENV_KEY_SECRET),
        ):
            if not setting and not credentials.source:
                raise InvalidInput(
                    f"{where}.{name}", "is missing", f"add it to {self.path} or set {variable}"
                )
            if cause := find_non_ascii(self.environment.get(variable, "")):
                raise InvalidInput(variable, *hide_secret(cause))
        if credentials.source:
            return "", SecretStr(""), None, credentials
        key_secret = secret if isinstance(secret, SecretStr) else SecretStr(str(secret))
        return str(key_id), key_secret, self._resolve_token(value), credentials

    def _resolve_token(self, value: ProviderValue) -> SecretStr | None:
        """Return the access key's security token, if any. Raises InvalidInput if it is not ASCII."""
        token = value.security_token
        if self.environment.get(ENV_KEY_ID):
            # The file's token is valid only with the file's key.
            token = SecretStr(self.environment.get(ENV_TOKEN, ""))
        # The error names the variable, because the file's token was already checked with the file.
        if token and (cause := find_non_ascii(token.get_secret_value().strip(" "))):
            raise InvalidInput(ENV_TOKEN, *hide_secret(cause))
        return token or None


@lru_cache(maxsize=1)
def _parse(source: Source, variables: frozenset[str]) -> tuple[ConfigFile, tuple[Mistake, ...]]:
    """Parse the file. Cached, because a worker reads it for every client that an activity creates.

    Raises InvalidInput, also for a mistake that no later use would reveal, such as a receiver's address.
    """
    file, mistakes = read_with_mistakes(ConfigFile, source, variables)
    reject_mistakes(
        item for item in mistakes if item.location[0] == "notifications" or item.problem.startswith(DUPLICATE)
    )
    return file, tuple(item for item in mistakes if not _is_own_region(item, file))


def _is_own_region(mistake: Mistake, file: ConfigFile) -> bool:
    """True for a region such as `local` of a provider with its own endpoints, which may have any name."""
    if mistake.problem != spellings.NOT_A_REGION:
        return False
    value = file.providers[int(mistake.location[1])].provider.value
    return value.endpoints.oss is not None and value.region.isascii()
