"""Helpers that read the fields that many kinds of objects have."""

from collections.abc import Iterable, Mapping
from datetime import datetime
from decimal import ROUND_CEILING, Decimal
from functools import lru_cache
from typing import Any

from wdrip.models.observation.workload import Requirement, Selector

Json = Mapping[str, Any]


def deleted_at(item: Json) -> datetime | None:
    """Return the object's deletionTimestamp, or None if it is not being deleted."""
    return parse_time(item["metadata"].get("deletionTimestamp"))


def parse_selector(selector: Json) -> Selector:
    labels = tuple(
        Requirement(key=key, operator="In", values=(value,))
        for key, value in (selector.get("matchLabels") or {}).items()
    )
    return Selector(requirements=(*labels, *parse_requirements(selector.get("matchExpressions"))))


def parse_requirements(expressions: Iterable[Json] | None) -> tuple[Requirement, ...]:
    return tuple(
        Requirement(
            key=expression["key"],
            operator=expression["operator"],
            values=tuple(expression.get("values") or ()),
        )
        for expression in expressions or ()
    )


def find_condition(item: Json, kind: str) -> Json:
    """Return the object's status condition of the type `kind`; empty if it has none."""
    conditions = item.get("status", {}).get("conditions") or ()
    return next((condition for condition in conditions if condition["type"] == kind), {})


def get_list(item: Json, key: str) -> list[Any]:
    return item.get(key) or []


def get_map(item: Json, *keys: str) -> Json:
    """Return the mapping at this path of keys; empty if a key on the way is missing or null."""
    for key in keys:
        item = item.get(key) or {}
    return item


def parse_time(text: str | None) -> datetime | None:
    return datetime.fromisoformat(text) if text else None


# Thousands of Nodes and pods have the same few amounts.
@lru_cache(maxsize=1024)
def parse_amount(resource: str, quantity: str) -> int:
    """Convert a quantity to an integer, rounded up: `cpu` in millicores, anything else in base units.

    Raises ValueError when `quantity` is not a quantity.
    """
    from kubernetes.utils.quantity import parse_quantity

    value: Decimal = parse_quantity(quantity)  # type: ignore[no-untyped-call]
    return int((value * (1000 if resource == "cpu" else 1)).to_integral_value(ROUND_CEILING))
