"""RSA keys for tests in a millisecond, instead of the tenth of a second that finding two primes takes.

Each key is a new pair of the primes found so far, so no two are equal. They are valid and insecure.
"""

from collections.abc import Iterator
from functools import cache
from threading import Lock

from cryptography.hazmat.primitives.asymmetric import rsa

_generate = rsa.generate_private_key
_lock = Lock()


def generate_private_key(public_exponent: int, key_size: int) -> rsa.RSAPrivateKey:
    """Replace `rsa.generate_private_key`."""
    with _lock:
        p, q = next(_pair_primes(public_exponent, key_size))
    d = rsa.rsa_recover_private_exponent(public_exponent, p, q)
    public = rsa.RSAPublicNumbers(public_exponent, p * q)
    numbers = rsa.RSAPrivateNumbers(
        p, q, d, rsa.rsa_crt_dmp1(d, p), rsa.rsa_crt_dmq1(d, q), rsa.rsa_crt_iqmp(p, q), public
    )
    return numbers.private_key(unsafe_skip_rsa_key_validation=True)


@cache
def _pair_primes(public_exponent: int, key_size: int) -> Iterator[tuple[int, int]]:
    primes: list[int] = []
    while True:
        numbers = _generate(public_exponent, key_size).private_numbers()
        for prime in (numbers.p, numbers.q):
            yield from ((prime, other) for other in primes if (prime * other).bit_length() == key_size)
            primes.append(prime)
