"""One rule for each form, whoever reads it."""

import re

import pytest

from wdrip import names
from wdrip.models.base import patterns
from wdrip.models.base.version import minor, parse_version
from wdrip.planning.facts.topology import address_of, instance_of
from wdrip.security.access import new_token


def fits(pattern: str, text: str) -> bool:
    return re.fullmatch(pattern, text) is not None


@pytest.mark.parametrize(
    ("pattern", "good", "bad"),
    [
        (
            patterns.CLUSTER_NAME,
            ["kubernetes-id-001", "ab", "a" * 54],
            ["a", "1a", "a-", "A1", "a" * 55],
        ),
        (
            patterns.REGION_OR_ZONE,
            ["cn-hangzhou", "cn-hangzhou-k", "us-west-1"],
            ["hangzhou", "cn-", "CN-hangzhou"],
        ),
        (patterns.INSTANCE_TYPE, ["ecs.c6.xlarge", "ecs.t5-lc1m1.small"], ["c6.xlarge", "ecs.", "ecs.c6."]),
        (patterns.IMAGE_OR_NONE, ["", "centos_7_9_x64_20G_alibase_20210623.vhd"], ["x", "_x", "a b"]),
        (patterns.VERSION, ["v1.20.4", "1.20.4-aliyun.1", "3.4.3"], ["1.20", "latest", "1.20.4-"]),
        (
            patterns.REGISTRY,
            ["registry-vpc.aliyuncs.com", "r:5000/a/b"],
            ["https://r", "r/", "R"],
        ),
        (patterns.LABEL_KEY, ["app", "example.com/role"], ["", "/role", "example.com/"]),
        (patterns.LABEL_VALUE, ["", "a_b.c"], ["-a", "a" * 64]),
        (patterns.BUCKET, ["abc", "a-b-c"], ["ab", "a_b", "-ab"]),
        (
            patterns.SERVICE_URL,
            ["http://127.0.0.1:18001", "https://ecs.aliyuncs.com/"],
            ["ecs", "http://a/b"],
        ),
        (names.BACKUP_DATE, ["20211002-1024"], ["20211002", "20211002-102", "x20211002-1024"]),
    ],
)
def test_patterns_accept_and_reject(pattern: str, good: list[str], bad: list[str]) -> None:
    assert [item for item in good if not fits(pattern, item)] == []
    assert [item for item in bad if fits(pattern, item)] == []
    anchored = patterns.anchor(pattern)
    assert [item for item in good if not re.search(anchored, item)] == []
    assert [item for item in bad if re.search(anchored, item)] == []


def test_disk_size_range_and_pattern_agree() -> None:
    accepted = [size for size in range(3000) if fits(patterns.DISK_SIZE, f"{size}G")]
    assert accepted == list(patterns.DISK_GIGABYTES)


def test_new_token_matches_the_token_pattern() -> None:
    assert fits(patterns.KUBEADM_TOKEN, new_token())


@pytest.mark.parametrize(
    ("version", "expected"),
    [
        ("v1.20.4-aliyun.1", (1, 20, 4)),
        ("1.20.2", (1, 20, 2)),
        ("3.5", (3, 5, 0)),
        ("v19.03.5", (19, 3, 5)),
    ],
)
def test_version_is_parsed(version: str, expected: tuple[int, int, int]) -> None:
    assert parse_version(version) == expected
    assert minor(version) == expected[:2]


@pytest.mark.parametrize("version", ["", "latest", "1", "vv1.2"])
def test_invalid_version_is_rejected(version: str) -> None:
    with pytest.raises(ValueError, match="is not a version"):
        parse_version(version)


def test_node_name_round_trips() -> None:
    name = names.node_name("192.168.0.77", "i-bp12a2wcmbrd4383cai3")
    assert (address_of(name), instance_of(name)) == ("192.168.0.77", "i-bp12a2wcmbrd4383cai3")
    assert [instance_of(item) for item in ("worker-1", "192.168.0.77", "192.168.0.77.vm-1")] == [""] * 3


def test_backup_date_is_read_from_an_object_key() -> None:
    assert names.backup_date("c1", names.backup_key("c1", "20211002-1024")) == "20211002-1024"
    assert names.backup_date("c1", names.backup_index_key("c1")) == ""
    assert names.backup_date("c2", names.backup_key("c1", "20211002-1024")) == ""
