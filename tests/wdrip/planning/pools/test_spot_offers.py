"""Which instance types, zones and billing methods a spot pool tries, and that masters cannot be spot."""

import pytest

from tests.world.examples import example_config
from wdrip.clients.ecs_catalogue import InstanceType, Zone
from wdrip.errors import InvalidInput
from wdrip.models.api.node_pool import PoolInfrastructure, SpotOptions
from wdrip.models.base.parsing import read_document
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.reconcile.decision import Launch
from wdrip.planning.pools.instance_types import TypeChoice, choose_types
from wdrip.planning.pools.offers import Offer, list_spot_offers, spread_types


def test_parallel_launches_fill_the_least_used_types_of_the_same_size_and_kind() -> None:
    types = [
        InstanceType(f"ecs.{family}.xlarge", 4, memory)
        for family, memory in (("c6", 8), ("c7", 8), ("t6", 8), ("r6", 32))
    ]
    choices = choose_types(PoolInfrastructure(cpu=4), ["a"], [Zone("a", frozenset(), frozenset())], types, "")
    firsts = [spread_types(choices, ["ecs.c6.xlarge"] * 2, position)[0] for position in range(4)]
    assert [choice.type_id.split(".")[1] for choice in firsts] == ["c7", "c7", "c6", "c7"]


@pytest.mark.parametrize(
    ("only_here", "spot_zones", "fallback_zones"), [(False, "ba", "ab"), (True, "a", "a")]
)
def test_reclaimed_offer_is_the_last_before_the_fallback(
    only_here: bool, spot_zones: str, fallback_zones: str
) -> None:
    spot, launch = SpotOptions(fallback=True), Launch(zone_id="a", only_here=only_here)
    offers = list_spot_offers([TypeChoice("c6", ("a", "b"))], launch, spot, {Offer("c6", "a")})
    assert offers == [
        *(Offer("c6", zone, spot) for zone in spot_zones),
        *(Offer("c6", zone) for zone in fallback_zones),
    ]


def test_spot_for_masters_is_rejected_with_a_remedy() -> None:
    document = example_config("c1").model_dump(mode="json", by_alias=True)
    document["iaas"]["spot"] = {}
    with pytest.raises(InvalidInput, match=r"iaas\.spot: masters cannot be spot .* in a NodePool"):
        read_document(ClusterConfig, document)
