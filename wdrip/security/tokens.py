"""kubeadm bootstrap tokens."""

import secrets
import string

_ALPHABET = string.ascii_lowercase + string.digits


def new_token() -> str:
    """Generate a token `[a-z0-9]{6}.[a-z0-9]{16}`: the first part is its ID, the second its secret."""
    return f"{_random_characters(6)}.{_random_characters(16)}"


def _random_characters(count: int) -> str:
    return "".join(secrets.choice(_ALPHABET) for _ in range(count))
