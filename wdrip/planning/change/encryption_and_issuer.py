"""Changes Secret encryption and the token issuer in two phases: all masters accept it, then all use it."""

from wdrip.errors import InvalidInput
from wdrip.models.base.version import minor, parse_version
from wdrip.models.change_state.template import Transition
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.planning.change.differences import with_fields, with_value

MAX_FORMER_ISSUERS = 4
"""A former issuer stays accepted, because a pod's token may be valid for a year."""

_ARGUMENTS = "kubernetes.apiServer.extraArgs"
_ISSUER, _AUDIENCES = "service-account-issuer", "api-audiences"
_ENCRYPTION = "kubernetes.encryptSecrets"
_OLDEST_WITH_ISSUERS = ("1.33.8", "1.34.4", "1.35.1")
"""Earlier kubeadm releases sort the issuers (see ArgumentsToCommand), which changes the one that signs."""


def plan_phases(
    record: ClusterRecord, desired: ClusterConfig, *, upgrades: bool
) -> list[tuple[str, ClusterConfig, Transition | None]]:
    """Plan the two phases that turn on Secret encryption or change the token issuer; empty for neither.

    Each phase replaces all masters: first they accept the new setting, and then they use it. A phase is
    (purpose, configuration, what the masters accept besides that configuration).

    Raises InvalidInput if old and new masters would be incompatible.
    """
    present = record.config
    transition = record.transition or Transition()
    old_issuer, new_issuer = token_issuer(present), token_issuer(desired)
    enables_encryption = bool(desired.kubernetes.encrypt_secrets) and not present.kubernetes.encrypt_secrets
    if present.kubernetes.encrypt_secrets and not desired.kubernetes.encrypt_secrets:
        raise InvalidInput(
            _ENCRYPTION, "cannot be turned off: the stored Secrets are encrypted", "write true"
        )
    _require_audience(present, desired, [old_issuer, new_issuer, *transition.accepted_issuers])
    if not enables_encryption and old_issuer == new_issuer:
        return []
    if upgrades:
        # After a rollback, the old masters could not read what the new ones wrote.
        field = _ENCRYPTION if enables_encryption else f"{_ARGUMENTS}.{_ISSUER}"
        raise InvalidInput(field, "cannot change together with a version", "apply the two changes separately")
    # The first phase has the desired configuration, but still the old encryption setting and issuer.
    first_config = with_fields(desired, present, _ENCRYPTION)
    if old_issuer != new_issuer:
        _require_ordered_issuers(record.kubernetes_version)
        first_config = with_value(first_config, _ARGUMENTS, _arguments_with_old_issuer(present, desired))
    first, second = _plan_transitions(transition, old_issuer, new_issuer, enables_encryption)
    first_purpose, second_purpose = _describe_phases(enables_encryption, old_issuer != new_issuer)
    return [(first_purpose, first_config, first), (second_purpose, desired, second)]


def _describe_phases(enables_encryption: bool, changes_issuer: bool) -> tuple[str, str]:
    """Return what the new masters of the first phase do, and what those of the second do."""
    first, second = list[str](), list[str]()
    if enables_encryption:
        first.append("can read encrypted Secrets")
        second.append("encrypt Secrets")
    if changes_issuer:
        first.append("accept the new token issuer")
        second.append("sign tokens as the new issuer")
    return " and ".join(first), " and ".join(second)


def _arguments_with_old_issuer(present: ClusterConfig, desired: ClusterConfig) -> dict[str, str]:
    arguments = {name: value for name, value in _arguments(desired).items() if name != _ISSUER}
    return arguments | {name: value for name, value in _arguments(present).items() if name == _ISSUER}


def _plan_transitions(
    current: Transition, old_issuer: str, new_issuer: str, enables_encryption: bool
) -> tuple[Transition, Transition]:
    """Return the issuers and encryption that masters accept besides their configuration, in two phases.

    The first phase still has the old settings and accepts the new ones. The second has the new settings.
    """
    newest_first = list(dict.fromkeys((new_issuer, old_issuer, *current.accepted_issuers)))
    issuers = newest_first[: MAX_FORMER_ISSUERS + 1]
    first = Transition(
        reads_encrypted=enables_encryption or current.reads_encrypted,
        accepted_issuers=[name for name in issuers if name != old_issuer],
    )
    second = Transition(
        reads_encrypted=current.reads_encrypted and not enables_encryption,
        accepted_issuers=[name for name in issuers if name != new_issuer],
    )
    return first, second


def token_issuer(config: ClusterConfig) -> str:
    """Return the issuer of new service account tokens; by default kubeadm's."""
    return _arguments(config).get(_ISSUER) or f"https://kubernetes.default.svc.{config.network.domain}"


def _arguments(config: ClusterConfig) -> dict[str, str]:
    return config.kubernetes.api_server.extra_args


def _require_ordered_issuers(version: str) -> None:
    """Refuse a version whose kubeadm reorders the service account issuers."""
    # Find the earliest fixed release of this or a later minor. A minor newer than all of them has the fix.
    oldest = next((fixed for fixed in _OLDEST_WITH_ISSUERS if minor(fixed) >= minor(version)), version)
    if parse_version(version) < parse_version(oldest):
        problem = (
            f"can change only from Kubernetes {oldest} on, because an older kubeadm reorders the issuers"
        )
        raise InvalidInput(f"{_ARGUMENTS}.{_ISSUER}", problem, "keep the current issuer, or upgrade first")


def _require_audience(present: ClusterConfig, desired: ClusterConfig, issuers: list[str]) -> None:
    """Raise InvalidInput if `desired` rejects existing tokens' audience. Audiences default to the issuers."""
    old, new = (_arguments(config).get(_AUDIENCES) for config in (present, desired))
    issued = old.split(",") if old else [token_issuer(present)]
    accepted = new.split(",") if new else issuers
    if set(issued).isdisjoint(accepted):
        problem = "would make the tokens of all running pods invalid"
        raise InvalidInput(f"{_ARGUMENTS}.{_AUDIENCES}", problem, f"leave {issued[0]} in the list")
