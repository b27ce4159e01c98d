"""`wdrip status` names what an old cluster lacks, and its advice adds that."""

import pytest

from starters.cli import main
from starters.client.status_models import ClusterHealth
from starters.view.status import format_tree
from tests.advice.follow import find_arguments, follow
from tests.starters.changes import Output, cluster
from tests.starters.conftest import User
from tests.starters.errors import assert_invalid, error_line
from tests.starters.statuses import facts, record, status_of
from tests.wdrip.planning.change.clusters import V36
from tests.world import change_activities
from wdrip.planning.change.differences import with_safe_defaults, with_value
from wdrip.planning.change.plan import plan_request

__all__ = ["cluster"]


@pytest.fixture(autouse=True)
def _plan_like_the_activity(monkeypatch: pytest.MonkeyPatch) -> None:
    def plan(stored, request, *others):
        assert request.safe_defaults
        config = with_safe_defaults(stored.config, stored.software)
        return plan_request(stored, request.model_copy(update={"config": config}), *others)

    monkeypatch.setattr(change_activities, "plan_request", plan)


def test_an_old_cluster_is_healthy_and_names_what_it_lacks() -> None:
    status = status_of(facts())
    assert status.health is ClusterHealth.HEALTHY
    assert "lacks: encrypted Secrets, encrypted disks, an audit log, reserved resources" in format_tree(
        status
    )


def test_an_old_cluster_can_have_policies_once_the_bucket_has_a_new_package() -> None:
    old = record(software=V36, actual=record().actual.model_copy(update={"kubernetes": "v1.36.8"}))
    uploaded = V36.model_copy(update={"has_policy_image": True})
    before, after = (status_of(facts(record=old, packages=packages)) for packages in ([V36], [V36, uploaded]))
    assert "addons.networkPolicy" not in before.lacks and "wdrip build" in before.limits[0]
    assert "addons.networkPolicy" in after.lacks and not after.limits


def test_a_new_cluster_lacks_nothing_and_names_a_disk_that_cannot_be_encrypted() -> None:
    config = with_value(record().config, "iaas.disk.type", "cloud_efficiency")
    shown = format_tree(status_of(facts(record=record(config=with_safe_defaults(config, None, is_new=True)))))
    assert "lacks" not in shown
    assert "note: the system disks are not encrypted" in shown


def test_the_command_in_the_status_adds_what_the_cluster_lacks(user: User, cluster: str) -> None:
    (master,) = user.world.cluster.masters()
    shown = format_tree(status_of(facts(record=user.world.index[cluster])))

    assert main([*find_arguments(shown, "wdrip apply"), "--yes"]) == 0

    assert status_of(facts(record=user.world.index[cluster])).lacks == {}
    assert master.id not in user.world.cluster.hosts


@pytest.mark.parametrize("others", [[], ["c1", "--stop"], ["--config", "c.yaml"]])
def test_the_option_needs_only_a_name(user: User, cluster: str, capsys: Output, others: list[str]) -> None:
    assert main(["apply", "--safe-defaults", *others]) == 2
    assert_invalid(error_line(capsys), "--safe-defaults", "wdrip apply NAME --safe-defaults")
    assert main(["apply", "--safe-defaults", *others]) == 2
    follow(capsys, "apply", "--plan", NAME=cluster)
    assert "kubernetes.encryptSecrets" in capsys.readouterr().out
