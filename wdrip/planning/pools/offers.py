"""The order in which a pool tries instance types, zones and billing methods for a new machine.

ECS reclaims spot instances by type and zone, so a spot pool spreads its machines over equivalent types.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from wdrip.models.api.node_pool import SpotOptions
from wdrip.models.reconcile.decision import Launch
from wdrip.planning.pools.instance_types import TypeChoice

MAX_SPREAD_TYPES = 4
"""How many types a spot pool uses while all are in stock. The later ones are rarer and often cost more."""


class Offer(NamedTuple):
    """One way to buy a machine."""

    type_id: str
    zone_id: str
    spot: SpotOptions | None = None
    """None for pay-as-you-go."""


def list_offers(choices: Sequence[TypeChoice], launch: Launch) -> list[Offer]:
    """Return the pay-as-you-go offers for a launch: first those in its zone, and the best type first."""
    offers = [Offer(choice.type_id, zone) for choice in choices for zone in choice.zones]
    allowed = [offer for offer in offers if offer.zone_id == launch.zone_id or not launch.only_here]
    return sorted(allowed, key=lambda offer: offer.zone_id != launch.zone_id)


def list_spot_offers(
    choices: Sequence[TypeChoice], launch: Launch, spot: SpotOptions, reclaimed: Collection[Offer]
) -> list[Offer]:
    """Return the spot offers for a launch, followed by the pay-as-you-go ones if the pool falls back.

    reclaimed: the types and zones in which ECS is reclaiming machines. They are tried last.
    """
    offers = list_offers(choices, launch)
    ordered = sorted(offers, key=lambda offer: offer in reclaimed)
    return [*(offer._replace(spot=spot) for offer in ordered), *(offers if spot.fallback else ())]


def spread_types(choices: Sequence[TypeChoice], used: Iterable[str], position: int) -> list[TypeChoice]:
    """Return the choices with the least used of the equivalent types first.

    used: the type of each existing machine. position: how many launches of the same step precede this one.
    Those run in parallel, so each is assumed to pick the type that is then the least used.
    """
    equivalent = [choice for choice in choices if choice.grade == choices[0].grade][:MAX_SPREAD_TYPES]
    usage = Counter(used)
    for _ in range(position):
        usage[min((choice.type_id for choice in equivalent), key=usage.__getitem__)] += 1
    others = [choice for choice in choices if choice not in equivalent]
    return [*sorted(equivalent, key=lambda choice: usage[choice.type_id]), *others]
