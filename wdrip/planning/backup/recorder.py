"""Decides when the recorders' credential needs a command of its own. Every snapshot renews it without one."""

from datetime import timedelta

from wdrip.models.backup.recorder import CredentialFacts

_MARGIN = timedelta(minutes=18)
"""More than the time between two checks of the backups. It is less than what remains of a one-hour token
between two snapshots, so that the default policy needs no command."""

_MAX_TOKEN_LIFETIME = timedelta(hours=12)
_MAX_AGE = timedelta(hours=25)
"""More than a day, so that a daily snapshot renews the credential first."""
_MAX_AGE_WITH_OTHER_KEY = timedelta(minutes=29)


def is_renewal_due(present: CredentialFacts | None, new: CredentialFacts) -> bool:
    """True if the `new` credential, signed just now, must replace the `present` one on the masters."""
    if present is None:
        return True
    now = new.signed_at
    is_short_lived = present.expires_at - present.signed_at <= _MAX_TOKEN_LIFETIME
    if is_short_lived:
        lasts_longer = new.expires_at - present.expires_at > timedelta(minutes=1)
        return lasts_longer and present.expires_at - now < _MARGIN
    # Renew sooner if the signing key has changed: the old one may be revoked, or expire without notice.
    max_age = _MAX_AGE if new.signer == present.signer else _MAX_AGE_WITH_OTHER_KEY
    return now - present.signed_at >= max_age
