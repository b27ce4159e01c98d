"""Accounts and endpoints: `~/.wdrip/config`."""

import os
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import lru_cache
from pathlib import Path
from typing import Annotated, Literal, Self

from pydantic import BeforeValidator, Field, SecretStr

from wdrip.errors import InvalidInput
from wdrip.models.base import patterns
from wdrip.models.base.files.characters import Cause, find_non_ascii, hide_secret
from wdrip.models.base.files.paths import exists, expand_home, expand_path, find_path_mistake
from wdrip.models.base.files.permissions import make_private
from wdrip.models.base.files.shapes import Ascii, OverriddenBy, Suspicious, UniqueBy, Verbatim
from wdrip.models.base.files.source import Source
from wdrip.models.base.files.typed import DUPLICATE
from wdrip.models.base.parsing import Document, Mistake, field_error, read_with_mistakes, reject_mistakes
from wdrip.models.config import spellings
from wdrip.models.config.compose_tls import compose_warnings
from wdrip.models.config.credentials import ENV_TOKEN, Credentials
from wdrip.models.config.notifications import Notifications

DEFAULT_PATH = "~/.wdrip/config"
DEFAULT_KEY_FILE = "~/.wdrip/encryption.key"

ENV_CONFIG = "WDRIP_CONFIG"
ENV_CONTEXT = "WDRIP_CONTEXT"
ENV_GENERATE_KEY = "WDRIP_GENERATE_KEY"
ENV_KEY_ID = "ALIBABA_CLOUD_ACCESS_KEY_ID"
ENV_KEY_SECRET = "ALIBABA_CLOUD_ACCESS_KEY_SECRET"  # noqa: S105 - a variable's name

_NAMES = ("name", "provider-key", "current-context")
_PLACEHOLDER = re.compile(r"\{?replace-with-your-own", re.IGNORECASE)


def _find_key_placeholder(text: str) -> Cause | None:
    if text and not _PLACEHOLDER.match(text):
        return None
    return "is still a placeholder", "replace it with your own access key"


def _find_bucket_placeholder(text: str) -> Cause | None:
    if text != "replace-with-your-own-bucket-name":
        return None
    return "is still a placeholder", "choose a name that no other account has, e.g. acme-wdrip"


def _validate_url(value: object) -> object:
    if isinstance(value, str) and not re.fullmatch(patterns.SERVICE_URL, value):
        raise field_error(
            "is not a service address", "write scheme, host and port such as http://127.0.0.1:18001"
        )
    return value


_Url = Annotated[str, BeforeValidator(_validate_url), Ascii(), spellings.URL]
_Path = Annotated[str, Verbatim(), spellings.PATH]
_OWN_KEY = Suspicious(_find_key_placeholder, finds_placeholder=True)
_OWN_BUCKET = Suspicious(_find_bucket_placeholder, finds_placeholder=True)
_TEMPORAL_PROFILE = ("TEMPORAL_PROFILE", "TEMPORAL_CONFIG_FILE")


class Endpoints(Document):
    """Addresses of the services when they are not Alibaba Cloud's own: scheme, host and port."""

    ecs: _Url | None = None
    ros: _Url | None = None
    vpc: _Url | None = Field(default=None, description="Default: `ecs`, if that is not Alibaba Cloud's own.")
    slb: _Url | None = Field(default=None, description="Default: `ecs`, if that is not Alibaba Cloud's own.")
    oss: _Url | None = None
    oss_internal: _Url | None = Field(
        default=None, alias="ossInternal", description="OSS as machines inside a VPC reach it."
    )
    oss_domain: _Url | None = Field(
        default=None,
        alias="ossDomain",
        description="A custom domain (CNAME) of the bucket, through which wdrip reads and writes objects. "
        "With `{bucket}` in it, it also serves the buckets of second copies.",
    )
    sts: _Url | None = Field(default=None, description="Default: `ecs`, if that is not Alibaba Cloud's own.")
    metadata: _Url | None = Field(default=None, description="Asked only for `credentials.instanceRole`.")

    def shared(self, own: str | None) -> str | None:
        """Return an API's endpoint: `own` if it is set, and otherwise the `ecs` endpoint as a gateway.

        The `ecs` endpoint counts only if it is outside aliyuncs.com. None means the API's default endpoint.
        """
        return own or (None if re.search(r"\.aliyuncs\.com\b", self.ecs or "") else self.ecs)


class ProviderValue(Document):
    """Account, bucket and region of one provider."""

    access_key_id: Annotated[str | None, _OWN_KEY, Ascii(), OverriddenBy((ENV_KEY_ID,))] = Field(
        default=None, alias="accessKeyId", description=f"AccessKey id; ${ENV_KEY_ID} overrides it."
    )
    access_key_secret: Annotated[SecretStr | None, _OWN_KEY, Ascii(), OverriddenBy((ENV_KEY_SECRET,))] = (
        Field(
            default=None,
            alias="accessKeySecret",
            description=f"AccessKey secret; ${ENV_KEY_SECRET} overrides it.",
        )
    )
    security_token: Annotated[SecretStr | None, Ascii(), OverriddenBy((ENV_KEY_ID,))] = Field(
        default=None,
        alias="securityToken",
        description=f"STS token of a temporary access key; ${ENV_TOKEN} for the key in ${ENV_KEY_ID}.",
    )
    credentials: Credentials = Field(
        default_factory=Credentials,
        description="A [source of credentials](docs/reference/deployment/credentials.md).",
    )
    bucket_name: Annotated[str, BeforeValidator(spellings.validate_bucket), _OWN_BUCKET] = Field(
        alias="bucketName",
        description="OSS bucket for index, packages and backups; created as a private bucket if missing.",
    )
    region: Annotated[str, Ascii(), spellings.REGION] = Field(
        description="Region of the bucket and of the clusters, e.g. `cn-hangzhou`."
    )
    endpoints: Endpoints = Field(
        default_factory=Endpoints, description="Addresses of the services; default: Alibaba Cloud's own."
    )
    encryption_key_file: Annotated[str, Verbatim()] = Field(
        default=DEFAULT_KEY_FILE,
        alias="encryptionKeyFile",
        description="Key that encrypts secrets in the bucket; created with mode 0600 by `wdrip key create`, "
        "or with the bucket's first cluster. With the worker's access key, wdrip restores a missing file "
        "from the bucket. Also save a copy with `wdrip key export FILE`.",
    )
    version_policy: Literal["exact", "nearest"] = Field(
        default="nearest",
        alias="versionPolicy",
        description="`nearest`: a create uses the requested Kubernetes release or the next newer patch, with "
        "its own etcd, and with containerd in place of docker; `wdrip get` shows requested and actual "
        "versions. `exact`: a create is rejected unless a package has all requested versions.",
    )
    require_signed_packages: bool = Field(
        default=False,
        alias="requireSignedPackages",
        description="Not needed: [packages](docs/reference/deployment/packages.md#signatures) are always "
        "signed. With `true`, the unsigned packages that wdrip 0.6.0 has left are not signed for you.",
    )


class ProviderBody(Document):
    """What kind of cloud, and how to reach it."""

    name: Literal["alibaba"]
    value: ProviderValue


class ProviderEntry(Document):
    """A provider under the key by which contexts name it."""

    name: str = Field(description="Provider key, e.g. `alibaba.dev`.")
    provider: ProviderBody


class ContextBody(Document):
    """What a context refers to."""

    provider_key: str = Field(alias="provider-key", description="`name` of one of the providers.")


class ContextEntry(Document):
    """A context, chosen by `current-context` or $WDRIP_CONTEXT."""

    name: str
    context: ContextBody


class Tls(Document):
    """TLS with the Temporal server; `{}` for a server whose certificate this machine trusts already."""

    server_name: str | None = Field(
        default=None, alias="serverName", description="Name in the server's certificate, if not its address."
    )
    server_ca_file: _Path | None = Field(
        default=None, alias="serverCaFile", description="PEM file of the CA that signed it."
    )
    client_cert_file: _Path | None = Field(
        default=None, alias="clientCertFile", description="PEM file of the client's certificate (mTLS)."
    )
    client_key_file: _Path | None = Field(
        default=None, alias="clientKeyFile", description="PEM file of the client's key (mTLS)."
    )


class Temporal(Document):
    """Where the Temporal server is. Temporal's own environment variables override it, and so does a profile
    of its `temporal.toml` that $TEMPORAL_PROFILE or $TEMPORAL_CONFIG_FILE chooses."""

    address: Annotated[
        str, Ascii(), spellings.HOST, OverriddenBy(("TEMPORAL_ADDRESS", *_TEMPORAL_PROFILE))
    ] = Field(default="localhost:7233", description="host:port; $TEMPORAL_ADDRESS overrides it.")
    namespace: Annotated[str, OverriddenBy(("TEMPORAL_NAMESPACE", *_TEMPORAL_PROFILE))] = Field(
        default="default", description="$TEMPORAL_NAMESPACE overrides it."
    )
    api_key: Annotated[SecretStr | None, Ascii(), OverriddenBy(("TEMPORAL_API_KEY", *_TEMPORAL_PROFILE))] = (
        Field(default=None, alias="apiKey", description="Implies TLS; $TEMPORAL_API_KEY overrides it.")
    )
    tls: Tls | None = Field(
        default=None,
        description="Leave it out for the compose deployment, or for a server without TLS on this host.",
    )


class ConfigFile(Document):
    """The whole of `~/.wdrip/config`."""

    api_version: Literal["alibabacloud.com/v1"] = Field(default="alibabacloud.com/v1", alias="apiVersion")
    kind: Literal["Config"] = "Config"
    contexts: Annotated[list[ContextEntry], UniqueBy("name")]
    current_context: str | None = Field(default=None, alias="current-context")
    providers: Annotated[list[ProviderEntry], UniqueBy("name")]
    temporal: Temporal = Field(default_factory=Temporal)
    notifications: Notifications = Field(default_factory=Notifications)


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
