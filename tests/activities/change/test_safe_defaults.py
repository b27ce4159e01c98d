"""The planning activity turns a request for the safe defaults into a change of the cluster."""

import pytest

from tests.activities.change.planned import cloud, plan  # noqa: F401 - fixtures
from wdrip.errors import InvalidInput

# ruff: noqa: F811 - the imported fixtures are arguments


def test_one_plan_replaces_the_machines_and_encrypts_the_existing_secrets(plan):
    planned = plan(safe_defaults=True)
    assert {difference.field for difference in planned.differences} >= {
        "iaas.encryptDisks",
        "kubernetes.auditLog",
        "kubernetes.encryptSecrets",
        "kubernetes.reserveResources",
    }
    assert len(planned.masters) == 3
    assert "rolling" in [pool.name for pool in planned.pools]
    assert planned.stages[-1].kind == "RewriteSecrets"


def test_it_cannot_come_with_a_file(plan):
    with pytest.raises(InvalidInput, match="exactly one of"):
        plan({}, safe_defaults=True)
