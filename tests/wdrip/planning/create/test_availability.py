"""What the cloud does not offer is rejected; the message names what it offers."""

from dataclasses import dataclass

import pytest

from tests.world import examples
from tests.world.examples import example_config
from wdrip.errors import InvalidInput
from wdrip.models.base.files.source import Source
from wdrip.models.base.parsing import read_with_mistakes
from wdrip.models.config.cluster import ClusterConfig
from wdrip.planning.create.availability import (
    require_image,
    require_instance_type,
    require_region,
    require_zones,
)

CONFIG = example_config("c1")
TYPES = frozenset({"ecs.c6.xlarge", "ecs.c6.large", "ecs.g6.large"})
DISKS = frozenset({"cloud_essd", "cloud_efficiency"})


@dataclass(frozen=True)
class Zone:
    zone_id: str
    instance_types: frozenset[str] = TYPES
    disk_types: frozenset[str] = DISKS


@dataclass(frozen=True)
class Image:
    status: str = "Available"
    size: int = 20


def test_what_is_offered_passes() -> None:
    require_region(CONFIG, "cn-hangzhou")
    require_zones(CONFIG, [Zone("cn-hangzhou-h"), Zone("cn-hangzhou-k")])
    require_image(CONFIG, Image())
    require_instance_type(CONFIG, object(), [])


def test_zone_without_stock_information_passes() -> None:
    require_zones(CONFIG, [Zone("cn-hangzhou-k", frozenset(), frozenset())])


def test_another_region_is_refused() -> None:
    with pytest.raises(InvalidInput, match=r"^iaas\.region: cn-hangzhou .*; write cn-beijing"):
        require_region(CONFIG, "cn-beijing")


@pytest.mark.parametrize(
    ("zones", "line"),
    [
        (
            [Zone("cn-hangzhou-h")],
            "iaas.zoneid: region cn-hangzhou has no zone cn-hangzhou-k; choose one of cn-hang",
        ),
        (
            [Zone("cn-hangzhou-k", frozenset({"ecs.c6.large"}))],
            "iaas.instance: zone cn-hangzhou-k does not sell instance type ecs.c6.xlarge; choose one of ecs.",
        ),
        (
            [Zone("cn-hangzhou-k", TYPES, frozenset({"cloud_ssd"}))],
            "iaas.disk.type: zone cn-hangzhou-k does not sell disk type cloud_essd; choose one of cloud_ssd",
        ),
    ],
)
def test_what_the_zone_does_not_have_is_refused(zones: list[Zone], line: str) -> None:
    with pytest.raises(InvalidInput) as refused:
        require_zones(CONFIG, zones)
    assert str(refused.value).startswith(line)


def test_later_zones_are_checked_too() -> None:
    iaas = CONFIG.iaas.model_copy(update={"zones": ["cn-hangzhou-x"]})
    config = CONFIG.model_copy(update={"iaas": iaas})
    with pytest.raises(InvalidInput, match=r"^iaas\.zones: .*cn-hangzhou-x"):
        require_zones(config, [Zone("cn-hangzhou-k")])


def test_a_long_list_of_alternatives_is_cut() -> None:
    sold = frozenset(f"ecs.c6.{number}xlarge" for number in range(2, 40))
    with pytest.raises(InvalidInput) as refused:
        require_zones(CONFIG, [Zone("cn-hangzhou-k", sold)])
    assert refused.value.remedy.count("ecs.") == 8
    assert refused.value.remedy.endswith(", …")


@pytest.mark.parametrize(
    ("image", "line"),
    [
        (
            None,
            "iaas.image: region cn-hangzhou has no image centos_7_9_x64_20G_alibase_20210623.vhd; choose one",
        ),
        (Image(status="Creating"), "iaas.image: image centos_7_9_x64_20G_alibase_20210623.vhd is Creating"),
        (
            Image(size=60),
            "iaas.disk.size: 40G is too small for image centos_7_9_x64_20G_alibase_20210623.vhd; ",
        ),
    ],
)
def test_unusable_image_is_rejected(image: Image | None, line: str) -> None:
    with pytest.raises(InvalidInput) as refused:
        require_image(CONFIG, image)
    assert str(refused.value).startswith(line)


@pytest.mark.parametrize(
    ("zones", "remedy"),
    [
        (
            [Zone("cn-hangzhou-k"), Zone("cn-hangzhou-h", frozenset({"ecs.c6.2xlarge"}))],
            "choose one of ecs.c6.xlarge, ecs.c6.large, ecs.g6.large",
        ),
        (
            [Zone("cn-hangzhou-k", frozenset())],
            "choose one that `aliyun ecs DescribeInstanceTypes` lists",
        ),
    ],
    ids=["close names that its zone sells", "a zone that says nothing"],
)
def test_an_unknown_instance_type_is_refused(zones: list[Zone], remedy: str) -> None:
    iaas = CONFIG.iaas.model_copy(update={"instance": "ecs.c6.xlagre"})
    with pytest.raises(InvalidInput) as refused:
        require_instance_type(CONFIG.model_copy(update={"iaas": iaas}), None, zones)
    assert (refused.value.field, refused.value.remedy) == ("iaas.instance", remedy)
    assert "ecs.c6.xlagre" in refused.value.problem


def read_with_etcd_disk(category: str):
    text = examples.CONFIG.format(name="c1", region="cn-hangzhou")
    text = text.replace("iaas:\n", f"iaas:\n  etcdDisk: {{size: 60G, type: {category}}}\n")
    return read_with_mistakes(ClusterConfig, Source.of_text(text, "config.yaml"))


def test_retired_disk_type_is_a_mistake() -> None:
    config, (mistake,) = read_with_etcd_disk("ephemeral_ssd")
    assert config.iaas.etcd_disk.type == "ephemeral_ssd"
    assert mistake.problem.startswith("ECS does not offer new disks of the category")
    assert read_with_etcd_disk("cloud_ssd")[1] == ()


@pytest.mark.parametrize("listed", [frozenset(), DISKS | {"ephemeral_ssd"}])
def test_retired_disk_type_for_etcd_is_refused_whatever_the_zone_lists(listed: frozenset[str]) -> None:
    config, _ = read_with_etcd_disk("ephemeral_ssd")
    with pytest.raises(InvalidInput, match=r"^iaas\.etcdDisk\.type: .*ephemeral_ssd; choose .* cloud_essd$"):
        require_zones(config, [Zone("cn-hangzhou-k", TYPES, listed)])
