"""Extra arguments for the control plane components."""

import re
from typing import Annotated, Self

from pydantic import BeforeValidator, Field, field_validator, model_validator

from wdrip.models.base.files.excerpts import format_key
from wdrip.models.base.files.shapes import Ascii
from wdrip.models.base.files.typed import BOOLEANS
from wdrip.models.base.parsing import StoredDocument, field_error
from wdrip.models.config import spellings

ADMISSION_PLUGINS = "enable-admission-plugins"
"""The API server's argument."""

_NAME = re.compile(r"[a-z][a-z0-9-]*")
_PEM = re.compile(r"\s*-----BEGIN CERTIFICATE-----\s.+-----END CERTIFICATE-----\s*", re.DOTALL)

_BOOLEAN_FLAG = re.compile(
    r"""(allow|enable|disable|permit|skip|use)-.+ | .+-(enabled?|forward-compatible|split-stream)
    | add-dir-header | aggregator-reject-forwarding-redirect | allocate-node-cidrs | (also)?logtostderr
    | anonymous-auth | audit-log-compress | authentication-(skip-lookup|tolerate-lookup-failure)
    | configure-cloud-routes | (contention-)?profiling | encryption-provider-config-automatic-reload
    | experimental-logging-sanitization | kubelet-https | leader-elect | one-output
    | service-account-(extend-token-expiration|lookup) | shutdown-send-retry-after | watch-cache""",
    re.VERBOSE,
)
"""Matches the components' boolean flags, and a few list flags for which `on` is not a valid value anyway."""


def _as_text(value: object) -> object:
    """Convert a number or boolean of a request to the text that the component expects."""
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, int | float):
        return str(value)
    if value is None:
        raise field_error("has no value", 'write a value, or "" for an empty string')
    if not isinstance(value, str):
        raise field_error("must be one value", "join several with commas, in quotes")
    return value


class Component(StoredDocument):
    """One control plane component."""

    extra_args: dict[str, Annotated[str, BeforeValidator(_as_text)]] = Field(
        default_factory=dict,
        alias="extraArgs",
        description="Arguments by name, without leading hyphens, e.g. `profiling: false`. The component "
        "must have them in this version; those that wdrip itself sets are rejected.",
    )

    @field_validator("extra_args")
    @classmethod
    def _spell_booleans(cls, arguments: dict[str, str]) -> dict[str, str]:
        """Rewrite YAML booleans as `true` or `false`: a component does not start with `--profiling=off`."""
        return {
            name: str(BOOLEANS[value]).lower()
            if value in BOOLEANS and _BOOLEAN_FLAG.fullmatch(name)
            else value
            for name, value in arguments.items()
        }

    @model_validator(mode="after")
    def _validate_names(self) -> Self:
        for name in self.extra_args:
            if not _NAME.fullmatch(name):
                remedy = "write it like `max-requests-inflight`, without leading hyphens"
                raise field_error(f"{format_key(name)!r} is not the name of an argument", remedy, "extraArgs")
        return self


class Oidc(StoredDocument):
    """Accept the tokens of an OpenID Connect provider at the API server."""

    issuer_url: Annotated[str, Ascii(), spellings.URL] = Field(
        alias="issuerUrl", description="The provider's address, `https://…`."
    )
    client_id: str = Field(alias="clientId", description="The client ID that tokens must be issued for.")
    username_claim: str = Field(default="sub", alias="usernameClaim")
    username_prefix: str = Field(
        default="",
        alias="usernamePrefix",
        description="Prefix of user names. Default: the issuer's address; `-` for none.",
    )
    groups_claim: str = Field(default="", alias="groupsClaim")
    groups_prefix: str = Field(default="", alias="groupsPrefix")
    ca: Annotated[str, spellings.CERTIFICATES] = Field(
        default="", description="PEM of the CA that signed its certificate, if it is not a public one."
    )

    @model_validator(mode="after")
    def _validate(self) -> Self:
        if not re.fullmatch(r"https://[^\s/]+\S*", self.issuer_url):
            raise field_error(
                "is not an https address", "write one such as https://login.example", "issuerUrl"
            )
        if not self.client_id:
            raise field_error("is empty", "copy the client id from the OIDC provider", "clientId")
        if self.ca and not _PEM.fullmatch(self.ca):
            raise field_error("is not a certificate in PEM", "copy the whole file below `ca: |`", "ca")
        return self
