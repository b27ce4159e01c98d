"""`wdrip recover -f` while the source still runs: what is shown, and which approval it needs."""

import asyncio

import pytest

from starters import approve, recover
from starters.client.cluster import query_offer, request_approve
from starters.client.session import load_config
from tests.advice.follow import find_arguments
from tests.starters.errors import assert_invalid, error_line
from tests.starters.recoveries import NEWEST, OLDER, answer, cluster, restored
from tests.wdrip.backup_entries import entry
from tests.world import recovery_activities as recovering
from wdrip.clients.temporal.connection import connect
from wdrip.errors import InvalidInput
from wdrip.models.backup.index import Quality
from wdrip.models.backup.shared_resources import ObjectSample, SharedResources
from wdrip.models.cluster.reference import ClusterRef
from wdrip.models.config.manifests import Addons
from wdrip.models.config.software import Kubernetes
from wdrip.models.recovery.plan import RECOVERED_FROM, ApproveRequest, RecoveredSettings

__all__ = ["cluster"]

FLAG = "--allow-shared-resources"
NONE = ObjectSample(count=0)
HARMLESS = SharedResources(load_balancers=NONE, volumes=NONE, cron_jobs=ObjectSample.of(["shop/bill"]))
BALANCER = HARMLESS.model_copy(update={"load_balancers": ObjectSample.of(["shop/web"])})
VOLUMES = HARMLESS.model_copy(update={"volumes": ObjectSample.of(["d", "c", "b", "a"])})


@pytest.fixture
def prod(user, cluster, monkeypatch):
    """Gives the cluster `prod` its backups, the newest first, and sets fields of the plans."""

    def back_up(*resources, source_answers=True, **fields):
        user.world.store = [
            entry(date, Quality.SOUND, name="prod").model_copy(update={"shared_resources": item})
            for date, item in zip((NEWEST, OLDER), resources, strict=False)
        ]
        plan, update = recovering.plan_recovery, {"source_answers": source_answers, **fields}
        monkeypatch.setattr(
            recovering, "plan_recovery", lambda *a, **k: plan(*a, **k).model_copy(update=update)
        )

    return back_up


@pytest.mark.parametrize(
    ("resources", "named"),
    [
        (BALANCER, "1 LoadBalancer Service (shop/web), 1 CronJob (shop/bill)"),
        (VOLUMES, "4 cloud volumes (a, b, c and 1 more)"),
        (None, "any LoadBalancer Services (not recorded), any cloud volumes (not recorded)"),
    ],
)
def test_yes_is_not_enough_when_both_clusters_would_share_cloud_resources(
    prod, cluster, user, capsys, resources, named
):
    prod(resources)
    assert recover.main(["-n", cluster, "-f", "prod", "--yes"]) == 2
    error = error_line(capsys)
    assert "prod still answers" in error
    assert named in error
    assert FLAG in error
    assert "each may delete the other's load balancers and volumes" in error
    assert "pause_backups" not in user.world.calls
    assert recover.main(["-n", cluster, "-f", "prod", "--yes", FLAG, "--no-wait"]) == 0
    assert f"will act on {named}" in capsys.readouterr().out
    assert user.world.await_call("pause_backups", 60)


@pytest.mark.parametrize(
    ("resources", "source_answers", "shown"),
    [
        (HARMLESS, True, "prod still answers: both clusters will act on 1 CronJob (shop/bill)"),
        (BALANCER, False, "if prod runs again, both clusters will act on 1 LoadBalancer Service"),
    ],
)
def test_no_flag_is_needed_for_cron_jobs_or_an_unreachable_source(
    prod, cluster, user, capsys, resources, source_answers, shown
):
    prod(resources, source_answers=source_answers)
    assert recover.main(["-n", cluster, "-f", "prod", "--yes", "--no-wait"]) == 0
    assert shown in capsys.readouterr().out
    assert user.world.await_call("pause_backups", 60)


def test_the_recovery_is_repeated_once_the_source_is_stopped(prod, cluster, user, capsys):
    arguments = ["-n", cluster, "-f", "prod", "--yes"]
    prod(BALANCER)
    assert recover.main(arguments) == 2
    assert "repeat the `wdrip recover` command" in error_line(capsys)
    prod(BALANCER, source_answers=False)
    assert recover.main(arguments) == 0
    assert restored(user, cluster) == [f"{RECOVERED_FROM} {NEWEST} of prod"]


def test_answer_at_the_terminal_is_not_enough(prod, cluster, user, capsys, monkeypatch):
    prod(BALANCER)
    answer(monkeypatch, "y\n")
    assert recover.main(["-n", cluster, "-f", "prod"]) == 2
    assert f"this needs {FLAG}" in capsys.readouterr().out
    assert approve.main(["-n", cluster, "--yes", FLAG]) == 2, "the offer is withdrawn"
    assert recover.main(["-n", cluster, "-f", "prod", FLAG]) == 0
    assert restored(user, cluster) == [f"{RECOVERED_FROM} {NEWEST} of prod"]


def test_next_backup_needs_the_flag_and_the_plans_settings_apply_only_with_it(prod, cluster, user, capsys):
    """Only the next backup has a load balancer."""
    kubernetes = Kubernetes(version="1.20.4", encrypt_secrets=True)
    settings = RecoveredSettings(kubernetes=kubernetes, addons=Addons(), addon_packages=("metrics",))
    prod(HARMLESS, BALANCER, settings=settings)
    user.world.bad_backups = {NEWEST}
    assert recover.main(["-n", cluster, "-f", "prod", "--yes"]) == 1
    error = error_line(capsys)
    assert f"backup {OLDER} is offered instead" in error

    async def approve_as_another_system():
        client = await connect(load_config())
        offered = await query_offer(client, cluster)
        ref = offered.model_dump(include=set(ClusterRef.model_fields))
        await request_approve(
            client, cluster, ApproveRequest(offered=offered.offer.at, restores=OLDER, **ref)
        )

    with pytest.raises(InvalidInput, match="shop/web"):
        asyncio.run(approve_as_another_system())
    assert approve.main(["-n", cluster, "--yes"]) == 2
    assert FLAG in error_line(capsys)
    assert not restored(user, cluster)
    assert not user.world.index[cluster].config.kubernetes.encrypt_secrets, "no recovery has succeeded"
    assert approve.main([*find_arguments(error, "wdrip approve")[1:], "--yes"]) == 0
    assert restored(user, cluster) == [f"{RECOVERED_FROM} {OLDER} of prod"]
    record = user.world.index[cluster]
    assert (record.config.kubernetes, record.addon_packages) == (kubernetes, ["metrics"])


def test_chosen_backup_that_does_not_restore_is_not_replaced_without_approval(prod, cluster, user):
    prod(HARMLESS, HARMLESS)
    user.world.bad_backups = {NEWEST}
    assert recover.main(["-n", cluster, "-f", "prod", "--backup", NEWEST, "--yes"]) == 1
    assert not restored(user, cluster)
    assert approve.main(["-n", cluster, "--yes", "--no-wait"]) == 0


def test_flag_is_rejected_without_a_source(name, capsys):
    assert recover.main(["-n", name, "--yes", FLAG]) == 2
    assert_invalid(error_line(capsys), FLAG, "--from")
