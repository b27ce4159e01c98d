"""The secrets of one cluster in each state of a rotation. They are cached, since RSA keys take time."""

from functools import cache

from wdrip.models.change_state.rotation import Trust
from wdrip.security.bundle import SecretsBundle
from wdrip.security.generations import follow_trust

_STATES = {
    "trusting": ("original", Trust(serial=1, issuer=1, other=2)),
    "issuing": ("trusting", Trust(serial=2, issuer=2, other=1)),
    "completed": ("issuing", Trust(serial=3, issuer=2)),
    "returning": ("issuing", Trust(serial=3, issuer=1, other=2)),
    "stopped": ("returning", Trust(serial=4, issuer=1)),
}
NEIGHBOURS = [(before, state) for state, (before, _) in _STATES.items()] + [("trusting", "stopped")]


@cache
def bundle_when(state: str) -> SecretsBundle:
    if state == "original":
        return SecretsBundle.new("abcdef.0123456789abcdef").for_encryption(True)
    before, trust = _STATES[state]
    return SecretsBundle.from_bytes(follow_trust(bundle_when(before), trust).to_bytes())
