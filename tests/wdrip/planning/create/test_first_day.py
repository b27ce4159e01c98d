"""Stock, fit, quotas, and which package a bootstrap builds."""

from datetime import UTC, datetime

import pytest

from tests.world.examples import example_config
from tests.world.stocked import PACKAGE
from wdrip.clients.temporal.requirements import require_server_version
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.planning.create import availability
from wdrip.planning.create.versions import choose_build

CONFIG = example_config("c1")


def changed(section, **keys):
    return CONFIG.model_copy(update={section: getattr(CONFIG, section).model_copy(update=keys)})


def test_only_the_first_zone_must_have_stock():
    config = changed("iaas", zones=["cn-hangzhou-j"])
    (warning,) = availability.require_stock(config, {"cn-hangzhou-k": True, "cn-hangzhou-j": False})
    assert "cn-hangzhou-j" in warning
    with pytest.raises(InvalidInput, match=r"a zone that has it: cn-hangzhou-j$"):
        availability.require_stock(config, {"cn-hangzhou-k": False, "cn-hangzhou-j": True})


def test_an_empty_answer_of_the_cloud_rejects_nothing():
    assert availability.require_stock(CONFIG, {}) == []
    availability.require_image_fits(CONFIG, ())
    availability.require_disk_fits(CONFIG, "cn-hangzhou-k", {})
    with pytest.raises(InvalidInput, match=r"cloud_essd is out of stock.*cloud_auto"):
        availability.require_disk_fits(CONFIG, "cn-hangzhou-k", {"cloud_essd": False, "cloud_auto": True})


def test_the_last_vcpus_of_a_quota_can_be_used():
    availability.require_vcpus(4, 46, 50)
    with pytest.raises(InvalidInput):
        availability.require_vcpus(4, 47, 50)


@pytest.mark.parametrize(
    ("policy", "commands", "clusters"),
    [({}, 175, 7), ({"intervalSeconds": 1800}, 79, 16), ({"cron": "0 * * * *"}, 55, 24)],
)
def test_clusters_in_a_quota_are_those_of_the_sizing_page(policy, commands, clusters):
    now = datetime(2026, 1, 1, tzinfo=UTC)
    assert availability.count_daily_commands(BackupPolicy.model_validate(policy), now) == commands
    assert availability.count_clusters_in_quota(2000, commands) == clusters


@pytest.mark.parametrize(
    ("asked", "present", "built"),
    [
        ("1.20.4-aliyun.1", [], "1.20.2"),
        ("1.20.4-aliyun.1", ["1.20.15"], None),
        ("1.20.4-aliyun.1", ["1.20.2"], None),
        ("1.20.15", ["1.20.2"], "1.20.15"),
        ("v1.37.3", ["1.37.1", "1.20.2"], "1.37.3"),
        ("1.37.3", ["1.37.3"], None),
    ],
)
def test_the_requested_release_is_built_unless_the_bucket_has_it(asked, present, built):
    versions = (PACKAGE.versions.model_copy(update={"kubernetes": version}) for version in present)
    packages = [PACKAGE.model_copy(update={"versions": one}) for one in versions]
    assert choose_build(changed("kubernetes", version=asked), packages, "nearest") == built


@pytest.mark.parametrize(
    ("asked", "field"), [("1.20.4-aliyun.1", "kubernetes.version"), ("1.20.4", "runtime.name")]
)
def test_no_build_starts_for_exact_versions_that_it_cannot_have(asked, field):
    with pytest.raises(InvalidInput) as rejected:
        choose_build(changed("kubernetes", version=asked), [], "exact")
    assert rejected.value.field == field


def test_only_a_temporal_that_is_known_to_be_too_old_is_rejected():
    with pytest.raises(PermanentError, match=r"1\.31 or later"):
        require_server_version("1.30.4")
    assert [len(require_server_version(version)) for version in ("", "1.31.0", "1.32.0", "2.0.0")] == [
        1,
        1,
        0,
        0,
    ]
