"""Where a provider's credentials come from, if they are not an access key."""

import re
from collections.abc import Callable, Mapping
from typing import Annotated, Self

from pydantic import AfterValidator, BeforeValidator, Field, SecretStr, Strict, model_validator

from wdrip.errors import InvalidInput
from wdrip.models.base.files.shapes import Ascii, Verbatim
from wdrip.models.base.parsing import Document, field_error
from wdrip.models.base.times import duration_to_seconds
from wdrip.models.config import spellings

ENV_TOKEN = "ALIBABA_CLOUD_SECURITY_TOKEN"  # noqa: S105 - a variable's name
ENV_PROFILE = "ALIBABA_CLOUD_PROFILE"
ENV_URI = "ALIBABA_CLOUD_CREDENTIALS_URI"
ENV_ROLE_ARN = "ALIBABA_CLOUD_ROLE_ARN"
ENV_OIDC_PROVIDER_ARN = "ALIBABA_CLOUD_OIDC_PROVIDER_ARN"
ENV_OIDC_TOKEN_FILE = "ALIBABA_CLOUD_OIDC_TOKEN_FILE"  # noqa: S105 - a variable's name

_SOURCES = {"profile": "profile", "uri": "uri", "oidc": "oidc", "instance_role": "instanceRole"}


def _matching(pattern: str, problem: str, remedy: str) -> AfterValidator:
    def validate(value: str | SecretStr) -> str | SecretStr:
        if not re.fullmatch(pattern, value if isinstance(value, str) else value.get_secret_value()):
            raise field_error(problem, remedy)
        return value

    return AfterValidator(validate)


_RoleArn = Annotated[
    str, _matching(r"acs:ram::\d+:role/[\w.-]+", "is not a role's ARN", "write acs:ram::ACCOUNT-ID:role/NAME")
]
_ProviderArn = Annotated[
    str,
    _matching(
        r"acs:ram::\d+:oidc-provider/\S+",
        "is not an OIDC provider's ARN",
        "write acs:ram::ACCOUNT-ID:oidc-provider/NAME",
    ),
]
_RoleName = Annotated[str, _matching(r"[\w.-]{1,64}", "is not a role's name", "write the name, not the ARN")]
_SessionName = Annotated[
    str, _matching(r"[A-Za-z0-9.@_-]{2,64}", "is not a session name", "use 2 to 64 letters, digits and .@_-")
]
_Uri = Annotated[
    SecretStr,
    _matching(r"https?://[^/\s]+\S*", "is not a URL", "begin it with http:// or https://"),
    Ascii(),
    spellings.URL,
]
_Text = Annotated[str, _matching(r".+", "is empty", "write a value, or leave the key out")]
_Path = Annotated[_Text, Verbatim(), spellings.PATH]


class _Session(Document):
    role_arn: _RoleArn = Field(alias="roleArn", description="The role, `acs:ram::ACCOUNT-ID:role/NAME`.")
    session_name: _SessionName = Field(
        default="wdrip", alias="sessionName", description="The caller's name in ActionTrail."
    )
    session_seconds: Annotated[int, Strict(), BeforeValidator(duration_to_seconds)] = Field(
        default=3600,
        ge=900,
        le=43200,
        alias="sessionSeconds",
        description="Lifetime of each token; at most the role's maximum session duration.",
    )


class AssumeRole(_Session):
    """A role that wdrip assumes with the provider's other credentials."""

    external_id: _Text | None = Field(
        default=None, alias="externalId", description="If the role's trust policy demands one."
    )


class Oidc(_Session):
    """A role that wdrip assumes with an OIDC token, as a pod does with RRSA."""

    provider_arn: _ProviderArn = Field(alias="providerArn", description="The OIDC provider in RAM.")
    token_file: _Path = Field(alias="tokenFile", description="Read again for each session.")


class Credentials(Document):
    """Credentials that wdrip fetches and renews. At most one of `profile`, `uri`, `oidc`, `instanceRole`."""

    profile: _Text | None = Field(default=None, description="A profile of the Alibaba Cloud CLI.")
    profile_file: _Path = Field(
        default="~/.aliyun/config.json", alias="profileFile", description="The file that has the profile."
    )
    uri: _Uri | None = Field(default=None, description="A URL that answers with temporary credentials.")
    oidc: Oidc | None = Field(default=None, description="Assume a role with an OIDC token (RRSA).")
    instance_role: _RoleName | None = Field(
        default=None,
        alias="instanceRole",
        description="The RAM role of the ECS instance that wdrip runs on. Only with this key does wdrip ask "
        "the metadata service.",
    )
    assume_role: AssumeRole | None = Field(
        default=None,
        alias="assumeRole",
        description="A RAM role to assume with the provider's other credentials.",
    )

    @model_validator(mode="after")
    def _require_one_source(self) -> Self:
        if len(self._sources) > 1:
            raise field_error(f"has {' and '.join(self._sources)}", "keep one of them")
        return self

    @property
    def _sources(self) -> list[str]:
        """The configuration keys of the credential sources that are set."""
        return [key for name, key in _SOURCES.items() if getattr(self, name) is not None]

    @property
    def source(self) -> str:
        """The configured source: `profile`, `uri`, `oidc` or `instanceRole`; empty if there is none."""
        return next(iter(self._sources), "")

    def with_paths(self, expand: Callable[[str], str]) -> Self:
        """Return a copy in which `expand` has resolved the paths of the source's files."""
        if self.oidc is not None:
            oidc = self.oidc.model_copy(update={"token_file": expand(self.oidc.token_file)})
            return self.model_copy(update={"oidc": oidc})
        return self.model_copy(update={"profile_file": expand(self.profile_file)}) if self.profile else self

    def with_environment(self, environment: Mapping[str, str]) -> Self:
        """Return a copy with the source that the Alibaba SDKs' environment variables select, if any.

        The instance role is never selected this way. Neither is the CLI's current profile, which users
        switch for other work. Raises InvalidInput if a variable is malformed.
        """
        oidc = {
            "role_arn": environment.get(ENV_ROLE_ARN),
            "provider_arn": environment.get(ENV_OIDC_PROVIDER_ARN),
            "token_file": environment.get(ENV_OIDC_TOKEN_FILE),
        }
        for variables, key, value in (
            (f"{ENV_ROLE_ARN}, {ENV_OIDC_PROVIDER_ARN}", "oidc", oidc if all(oidc.values()) else None),
            (ENV_PROFILE, "profile", environment.get(ENV_PROFILE)),
            (ENV_URI, "uri", environment.get(ENV_URI)),
        ):
            if value:
                try:
                    return self.model_validate({**dict(self), key: value})
                except ValueError:
                    remedy = "see the examples in docs/reference/deployment/credentials.md"
                    raise InvalidInput(variables, "has a malformed value", remedy) from None
        return self
