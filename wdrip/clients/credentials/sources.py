"""Fetches credentials from a provider's source, with the providers of `alibabacloud-credentials`.

wdrip avoids the library's default chain, which falls back to the metadata service. It also avoids the
library's cache, which fetches on every call in a token's last 15 minutes and fails if that fetch fails.
"""

import logging
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Self
from urllib.parse import urlsplit

from pydantic import SecretStr

from wdrip.clients.errors import CredentialsError, describe_network_failure
from wdrip.errors import InvalidInput
from wdrip.models.config.credentials import Credentials
from wdrip.models.config.profiles import configure_command, read_profile
from wdrip.models.config.provider import Provider

_SELF_CONTAINED_MODES = frozenset({"CloudSSO", "OAuth", "External"})
"""Profile modes that are left entirely to the library, which does not report when their tokens expire."""

_METADATA_HOST = "_EcsRamRoleCredentialsProvider__metadata_service_host"
"""The library's private attribute for the metadata host. There is no public parameter."""

_EXPIRED_ON_ARRIVAL = "No cached value was found"
"""The library's error for a new token whose expiry is in the past by this machine's clock."""

_REQUEST_TIME_REJECTED = "InvalidTimeStamp"


@dataclass(frozen=True)
class Keys:
    """The credentials that sign a request, with the methods that the SDKs call."""

    access_key_id: str
    secret: str = field(repr=False)
    token: str = field(default="", repr=False)
    expires: float | None = None
    """Seconds since the epoch; None if they do not expire, or if the source does not say when."""

    def get_access_key_id(self) -> str:
        return self.access_key_id

    def get_access_key_secret(self) -> str:
        return self.secret

    def get_security_token(self) -> str:
        return self.token

    def get_provider_name(self) -> str:
        return "wdrip"

    def get_credentials(self) -> Self:
        return self


@dataclass(frozen=True)
class Source:
    """The settings that determine a provider's credentials. Providers with equal sources share a session."""

    credentials: Credentials
    access_key: Keys
    sts_endpoint: str
    metadata_endpoint: str | None

    @classmethod
    def of(cls, provider: Provider) -> Self:
        token = (provider.security_token or SecretStr("")).get_secret_value()
        key = Keys(provider.access_key_id, provider.access_key_secret.get_secret_value(), token)
        return cls(provider.credentials, key, provider.sts_endpoint, provider.endpoints.metadata)

    @property
    def is_fixed(self) -> bool:
        """True if the configuration holds the credentials themselves."""
        return not self.credentials.source and self.credentials.assume_role is None

    @property
    def field(self) -> str:
        """The configuration key to name in an error about these credentials."""
        if self.is_fixed:
            return "securityToken" if self.access_key.token else "accessKeyId"
        return f"credentials.{'assumeRole' if self.credentials.assume_role else self.credentials.source}"

    def permanent_key(self) -> Keys | None:
        """Return the access key of the configuration or its profile; None if there are only tokens.

        It may be one that only assumes a role. No request is sent. Raises InvalidInput.
        """
        if self.credentials.profile is None:
            key = self.access_key
        else:
            profile = read_profile(self.credentials.profile_file, self.credentials.profile)
            if profile["mode"] not in ("AK", "RamRoleArn"):
                return None
            key = Keys(str(profile.get("access_key_id", "")), str(profile.get("access_key_secret", "")))
        return key if key.access_key_id and key.secret and not key.token else None

    def file_version(self) -> int:
        """Return a number that changes whenever the profile file is modified."""
        if self.credentials.profile is None:
            return 0
        try:
            return Path(self.credentials.profile_file).stat().st_mtime_ns
        except OSError:
            return 0

    def fetch(self) -> Keys:
        """Fetch new credentials from the source. Raises CredentialsError."""
        keys, role = self._fetch_base_keys(), self.credentials.assume_role
        if role is None:
            return keys
        remedy = "check the role's ARN and trust policy, and that the caller may do sts:AssumeRole on it"
        with _translate_errors("credentials.assumeRole", f"cannot assume {role.role_arn}", remedy):
            return self._assume(
                keys, role.role_arn, role.session_name, role.session_seconds, role.external_id
            )

    def _fetch_base_keys(self) -> Keys:
        """Fetch the credentials from the configured source, before any `assumeRole` is applied."""
        credentials = self.credentials
        if credentials.profile is not None:
            return self._from_profile(credentials.profile)
        if credentials.uri is not None:
            uri = credentials.uri.get_secret_value()
            # Name only the host, because the URL's path and query may be secret.
            what = f"cannot get credentials from {urlsplit(uri).hostname}"
            with _translate_errors("credentials.uri", what, "check the URL and its server"):
                return _fetch_keys(_library().URLCredentialsProvider(uri=uri))
        if (oidc := credentials.oidc) is not None:
            remedy = "check tokenFile, providerArn, and the role's ARN and trust policy"
            with _translate_errors("credentials.oidc", f"cannot assume {oidc.role_arn}", remedy):
                return self._assume_with_oidc(
                    oidc.role_arn, oidc.provider_arn, oidc.token_file, oidc.session_name, oidc.session_seconds
                )
        if credentials.instance_role is not None:
            return self._from_instance_role(credentials.instance_role)
        return self.access_key

    def _from_instance_role(self, role: str) -> Keys:
        what = f"the metadata service has no credentials of role {role}"
        remedy = "run wdrip on an ECS instance with this role, without ALIBABA_CLOUD_ECS_METADATA_DISABLED"
        with _translate_errors("credentials.instanceRole", what, remedy):
            provider = _library().EcsRamRoleCredentialsProvider(
                role_name=role, disable_imds_v1=True, async_update_enabled=False
            )
            if self.metadata_endpoint is not None:
                # Fail if the library has renamed the attribute. It would otherwise use the default address.
                getattr(provider, _METADATA_HOST)
                setattr(provider, _METADATA_HOST, _host(self.metadata_endpoint, "http"))
            return _fetch_keys(provider)

    def _from_profile(self, name: str, via: tuple[str, ...] = ()) -> Keys:
        """Return the credentials of an Alibaba CLI profile. `via` lists the chain so far, to find cycles."""
        try:
            profile = read_profile(self.credentials.profile_file, name)
        except InvalidInput as error:
            raise _profile_error(error.problem, error.remedy) from None
        mode = str(profile.get("mode"))
        by_mode = self._fetchers_by_mode(name, profile, via)
        remedy = f"run {configure_command(self.credentials.profile_file, name)}"
        if name in via:
            raise _profile_error(f"profile {name} is its own source_profile", remedy)
        if mode == "EcsRamRole":
            problem = f"profile {name} would ask the metadata service"
            raise _profile_error(problem, "name the role in credentials.instanceRole instead")
        if mode not in by_mode:
            raise _profile_error(
                f"profile {name} has mode {mode}", f"use one of: {', '.join(sorted(by_mode))}"
            )
        with _translate_errors("credentials.profile", f"profile {name} gives no credentials", remedy):
            return by_mode[mode]()

    def _fetchers_by_mode(
        self, name: str, profile: Mapping[str, Any], via: tuple[str, ...]
    ) -> Mapping[str, Callable[[], Keys]]:
        """Return, for each supported mode, a function that fetches the profile's credentials."""
        path = self.credentials.profile_file
        session_name = profile.get("ram_session_name") or "wdrip"
        seconds = profile.get("expired_seconds") or 3600

        def assume(keys: Keys) -> Keys:
            external_id, policy = profile.get("external_id"), profile.get("policy")
            return self._assume(keys, profile["ram_role_arn"], session_name, seconds, external_id, policy)

        def key(token: str = "") -> Keys:
            return Keys(profile["access_key_id"], profile["access_key_secret"], token)

        return {
            "AK": key,
            "StsToken": lambda: key(profile["sts_token"]),
            "RamRoleArn": lambda: assume(key()),
            "ChainableRamRoleArn": lambda: assume(
                self._from_profile(profile["source_profile"], (*via, name))
            ),
            "OIDC": lambda: self._assume_with_oidc(
                profile["ram_role_arn"],
                profile["oidc_provider_arn"],
                profile["oidc_token_file"],
                session_name,
                seconds,
                profile.get("policy"),
            ),
            "CredentialsURI": lambda: _fetch_keys(
                _library().URLCredentialsProvider(uri=profile["credentials_uri"])
            ),
            **dict.fromkeys(
                _SELF_CONTAINED_MODES,
                lambda: _fetch_keys(
                    _library().CLIProfileCredentialsProvider(profile_name=name, profile_file=path)
                ),
            ),
        }

    def _assume(
        self,
        keys: Keys,
        arn: str,
        name: str,
        seconds: int,
        external_id: str | None,
        policy: str | None = None,
    ) -> Keys:
        """Assume the RAM role `arn` with `keys`, and return its credentials. `name` is the session name."""
        return _fetch_keys(
            _library().RamRoleArnCredentialsProvider(
                credentials_provider=keys,
                role_arn=arn,
                role_session_name=name,
                duration_seconds=seconds,
                external_id=external_id,
                policy=policy,
                sts_endpoint=_host(self.sts_endpoint, "https"),
            )
        )

    def _assume_with_oidc(
        self, arn: str, provider_arn: str, token_file: str, name: str, seconds: int, policy: str | None = None
    ) -> Keys:
        return _fetch_keys(
            _library().OIDCRoleArnCredentialsProvider(
                role_arn=arn,
                oidc_provider_arn=provider_arn,
                oidc_token_file_path=token_file,
                role_session_name=name,
                duration_seconds=seconds,
                policy=policy,
                sts_endpoint=_host(self.sts_endpoint, "https"),
            )
        )


def _library() -> Any:
    """Import the credential library's `provider` module, and turn its logging off."""
    from alibabacloud_credentials import provider

    # The library logs responses and URLs, which contain secrets.
    logging.getLogger("credentials").disabled = True
    return provider


def _fetch_keys(provider: Any) -> Keys:
    credentials = provider.get_credentials()
    token, expires = credentials.get_security_token() or "", credentials.get_expiration()
    return Keys(credentials.get_access_key_id(), credentials.get_access_key_secret(), token, expires or None)


def _host(endpoint: str, usual_scheme: str) -> str:
    """Format an endpoint for the library, which expects a bare host unless the scheme is unusual."""
    return endpoint.removeprefix(f"{usual_scheme}://").rstrip("/")


def clock_error(key: str, problem: str, remedy: str) -> CredentialsError:
    """Return an error for a problem that a wrong system clock causes too. `remedy` is for a correct clock."""
    return CredentialsError(
        key,
        f"{problem} (this machine's clock shows {datetime.now(UTC):%Y-%m-%d %H:%M} UTC)",
        f"if that time is wrong, correct the system clock (e.g. with NTP); otherwise {remedy}",
    )


def _profile_error(problem: str, remedy: str) -> CredentialsError:
    return CredentialsError("credentials.profile", problem, remedy)


@contextmanager
def _translate_errors(key: str, what: str, remedy: str) -> Iterator[None]:
    """Convert any exception to a CredentialsError about the configuration field `key`."""
    try:
        yield
    except CredentialsError:
        raise
    except Exception as error:  # noqa: BLE001 - the library raises whatever a malformed response causes
        text = str(getattr(error, "message", None) or error)
        if _EXPIRED_ON_ARRIVAL in text:
            raise clock_error(key, f"{what}: its token has expired", remedy) from None
        if _REQUEST_TIME_REJECTED in text:
            raise clock_error(key, f"{what}: STS rejects the time of the request", remedy) from None
        raise CredentialsError(key, f"{what}: {_describe(error)}", remedy) from None


def _describe(error: Exception) -> str:
    """Describe why the library failed, without its own message, which contains the URL or the response."""
    text = str(getattr(error, "message", None) or error)
    if isinstance(error, OSError) and error.filename:
        return f"{error.filename} cannot be read ({error.strerror})"
    if isinstance(error, KeyError):
        return f"it lacks {error}"
    for pattern, reason in (
        (r'"Code" *: *"(?!Success")([\w.]{1,80})"', "the answer is {}"),
        (r"(?i)http_?code[=:] ?(\d{3})", "the answer is HTTP {}"),
        (r"exit status (\d+)", "its command exited with {}"),
        (r"is disabled", "an environment variable disables it"),
    ):
        if match := re.search(pattern, text):
            return reason.format(*match.groups())
    return describe_network_failure(error) or "the answer has no valid credentials"
