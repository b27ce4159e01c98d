"""Which settings a recovery transfers from another cluster, and which it cannot."""

from datetime import UTC, datetime
from typing import Any

import pytest

from tests.world.examples import example_config
from wdrip.errors import InvalidInput
from wdrip.models.cluster.record import ClusterRecord, Phase, Versions
from wdrip.models.config.cluster import ClusterConfig
from wdrip.planning.recovery.plan import plan_pool_rebinding, with_network_of

ZONES = ["cn-hangzhou-h", "cn-hangzhou-k"]


def cluster(name: str, region: str = "cn-hangzhou", **changes: dict[str, Any]) -> ClusterRecord:
    """A cluster with the example configuration; `changes` by section, with the YAML keys."""
    document = example_config(name, region).model_dump(mode="json", by_alias=True)
    for part, values in changes.items():
        document[part] |= values
    now = datetime(2026, 1, 1, tzinfo=UTC)
    return ClusterRecord(
        name=name,
        uid=f"uid-{name}",
        provider="alibaba.test",
        region=region,
        phase=Phase.RUNNING,
        config=ClusterConfig.model_validate(document),
        asked=Versions(kubernetes="1.20.4-aliyun.1", etcd="v3.4.3", runtime="docker 19.03.5"),
        created=now,
        updated=now,
    )


TARGET = cluster("new", iaas={"zones": ZONES})


def test_pod_and_service_ranges_come_from_the_source() -> None:
    source = cluster("old", network={"podcidr": "10.1.0.0/16", "svccidr": "10.2.0.0/20", "netMask": 24})
    found = with_network_of(TARGET, source)
    assert found.config.network == source.config.network
    untouched = {"network": TARGET.config.network}
    assert found.model_copy(update={"config": found.config.model_copy(update=untouched)}) == TARGET


@pytest.mark.parametrize("taken", ["podcidr", "svccidr"])
def test_network_that_overlaps_the_targets_is_rejected(taken: str) -> None:
    network = {"podcidr": "10.1.0.0/16", "svccidr": "10.2.0.0/20", taken: "10.3.0.0/20", "netMask": 25}
    source = cluster("old", network=network)
    target = cluster("new", iaas={"vpccidr": "10.3.0.0/16"})
    with pytest.raises(InvalidInput) as refused:
        with_network_of(target, source)
    assert refused.value.field == "--from"
    assert all(cidr in refused.value.problem for cidr in ("10.3.0.0/20", "10.3.0.0/16"))
    names = ("`iaas.vpccidr`", source.config.network.podcidr, source.config.network.svccidr)
    assert all(str(name) in refused.value.remedy for name in names)
    assert "\n" not in str(refused.value)


@pytest.mark.parametrize(
    ("infra", "region", "changes"),
    [
        ({}, "cn-beijing", {}),
        ({"zones": []}, "cn-beijing", {}),
        ({"zones": ZONES}, "cn-hangzhou", {}),
        ({"zones": ["cn-hangzhou-b", *ZONES]}, "cn-hangzhou", {"zones": ZONES}),
        ({"zones": ["cn-beijing-a"]}, "cn-beijing", {"zones": None}),
        ({"imageId": "theirs"}, "cn-hangzhou", {}),
        ({"imageId": "theirs"}, "cn-beijing", {"imageId": None}),
        (
            {"imageId": "theirs", "zones": ["cn-beijing-a"], "desiredCapacity": 3},
            "cn-beijing",
            {"imageId": None, "zones": None},
        ),
        (None, "cn-beijing", {}),
    ],
)
def test_pool_loses_only_settings_that_the_target_lacks(
    infra: dict[str, Any] | None, region: str, changes: dict[str, Any]
) -> None:
    assert plan_pool_rebinding({"infra": infra}, cluster("old", region), TARGET) == changes
