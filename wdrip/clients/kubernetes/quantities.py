"""Kubernetes resource quantities, e.g. `100m`, `2`, `8Gi`, `1e3`."""

from decimal import ROUND_CEILING, Decimal
from functools import lru_cache


# Thousands of Nodes and pods have the same few amounts.
@lru_cache(maxsize=1024)
def parse_amount(resource: str, quantity: str) -> int:
    """Convert a quantity to an integer, rounded up: `cpu` in millicores, anything else in base units.

    Raises ValueError when `quantity` is not a quantity.
    """
    from kubernetes.utils.quantity import parse_quantity

    value: Decimal = parse_quantity(quantity)  # type: ignore[no-untyped-call]
    return int((value * (1000 if resource == "cpu" else 1)).to_integral_value(ROUND_CEILING))
