"""The plan of a change that begins to enforce NetworkPolicies."""

from contextlib import nullcontext

import pytest

from tests.activities.change.planned import Plan, cloud, plan  # noqa: F401 - fixtures
from tests.activities.scripted import ScriptedCloud
from tests.wdrip.planning.change.clusters import V36
from tests.world.stocked import sign
from wdrip import names
from wdrip.errors import InvalidInput
from wdrip.models.package import PackageIndex

# ruff: noqa: F811 - the imported fixtures are arguments


def test_an_upload_lets_the_plan_enforce_policies(
    cloud: ScriptedCloud, plan: Plan, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("activities.change.plan.cluster_api", lambda *_: nullcontext(cloud.api))
    cloud.api.network_policies = ["shop/deny", "bank/web"]
    upload = "`wdrip build --kubernetes 1.36.8 --upload`"
    with pytest.raises(InvalidInput, match=rf"^addons\.networkPolicy: .*{upload}"):
        plan({"addons.networkPolicy": True})
    without = plan(safe_defaults=True)
    assert "addons.networkPolicy" not in [difference.field for difference in without.differences]
    assert any(upload in note for note in without.notes)

    again = V36.model_copy(update={"key": "again.tar.gz", "has_policy_image": True})
    cloud.oss.objects[again.key] = b"software"
    cloud.oss.objects[names.PACKAGE_INDEX_KEY] = PackageIndex(packages=[again]).model_dump_json().encode()
    sign(cloud.provider(""), cloud.oss, V36, again)

    for planned in (plan({"addons.networkPolicy": True}), plan(safe_defaults=True)):
        assert "addons.networkPolicy" in [difference.field for difference in planned.differences]
        assert any("begin to block traffic: shop/deny, bank/web" in warning for warning in planned.warnings)
