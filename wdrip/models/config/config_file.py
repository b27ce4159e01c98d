"""The keys of `~/.wdrip/config`, as they are written."""

import re
from typing import Annotated, Literal

from pydantic import BeforeValidator, Field, SecretStr

from wdrip.models.base import patterns
from wdrip.models.base.files.characters import Cause
from wdrip.models.base.files.shapes import Ascii, OverriddenBy, Suspicious, UniqueBy, Verbatim
from wdrip.models.base.parsing import Document, field_error
from wdrip.models.config import spellings
from wdrip.models.config.credentials import ENV_TOKEN, Credentials
from wdrip.models.config.notifications import Notifications

DEFAULT_KEY_FILE = "~/.wdrip/encryption.key"

ENV_KEY_ID = "ALIBABA_CLOUD_ACCESS_KEY_ID"
ENV_KEY_SECRET = "ALIBABA_CLOUD_ACCESS_KEY_SECRET"  # noqa: S105 - a variable's name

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
