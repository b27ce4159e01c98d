"""`wdrip status`: health, tree and exit code, without the cluster's API server."""

import json
import re
import subprocess
import sys
from datetime import datetime, timedelta
from types import ModuleType

import pytest
import yaml

from starters import get, scale, status
from starters.client.health import Facts
from starters.client.management import ManagementState
from starters.client.status_models import ClusterHealth
from starters.view.status import tree
from tests.starters.conftest import User
from tests.starters.statuses import (
    MANAGED,
    NOW,
    Output,
    backups,
    cluster,
    facts,
    objects,
    observed,
    record,
    rendered,
    status_of,
)
from tests.world.world import Fault
from wdrip import names
from wdrip.models.base.event_kind import EventKind
from wdrip.models.cluster.progress import Progress, Step, StepStatus
from wdrip.models.cluster.record import Phase
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.problem import Problem

__all__ = ["cluster"]


# --- health ---------------------------------------------------------------------------------------


def test_status_of_a_healthy_cluster() -> None:
    found = status_of(facts())
    assert (found.health, found.reasons) == (ClusterHealth.HEALTHY, [])
    assert [(master.member, master.leader, master.health) for master in found.masters] == [
        ("a1", True, Health.HEALTHY)
    ]
    assert [(pool.name, pool.desired, pool.machines, pool.autoscaling) for pool in found.pools] == [
        ("p", 1, 1, "1-5")
    ]
    assert found.last_backup is not None
    assert found.last_backup == found.last_verified_backup


_BROKEN_MEMBER = Problem(
    kind=EventKind.UNHEALTHY, reason="MasterUnhealthy", message="etcd member a1 is not healthy"
)


def _running(**changes: object) -> Progress:
    return Progress(operation="keep", phase=Phase.RUNNING, uid="u1").model_copy(update=changes)


@pytest.mark.parametrize(
    ("found", "management", "health", "reason"),
    [
        (
            facts(),
            ManagementState(False, detail="c1 is unmanaged"),
            ClusterHealth.UNHEALTHY,
            "c1 is unmanaged",
        ),
        (facts(), ManagementState(None, detail="is not known"), ClusterHealth.UNHEALTHY, "is not known"),
        (
            facts(memory=observed(problems=(_BROKEN_MEMBER,))),
            MANAGED,
            ClusterHealth.UNHEALTHY,
            "etcd member .* not healthy",
        ),
        (facts(backups=backups(age=timedelta(hours=5))), MANAGED, ClusterHealth.UNHEALTHY, "BackupTooOld"),
        (
            facts(progress=_running(condition="ApprovalNeeded", waiting_for="consent")),
            MANAGED,
            ClusterHealth.UNHEALTHY,
            "wdrip approve -n c1",
        ),
        (
            facts(progress=_running(condition="Refused", waiting_for="spec.infra: no such size")),
            MANAGED,
            ClusterHealth.UNHEALTHY,
            "waits: spec.infra: no such size",
        ),
        (facts(progress=_running(failure="it broke")), MANAGED, ClusterHealth.UNHEALTHY, "it broke"),
        (facts(record=record(phase=Phase.FAILED), progress=None), None, ClusterHealth.UNHEALTHY, "it failed"),
        (
            facts(progress=_running(waiting_for="i-1 is stopped")),
            MANAGED,
            ClusterHealth.PROGRESSING,
            "waits: i-1 is stopped",
        ),
        (
            facts(progress=_running(steps=[Step(name="s", title="Join", status=StepStatus.RUNNING)])),
            MANAGED,
            ClusterHealth.PROGRESSING,
            "Join",
        ),
        (facts(objects=objects(3)), MANAGED, ClusterHealth.PROGRESSING, "scaling up: 1 master, 3 desired"),
        (
            facts(objects=objects(workers=2)),
            MANAGED,
            ClusterHealth.PROGRESSING,
            "node pool p has size 1, 2 desired",
        ),
        (
            facts(progress=_running(operation="create", phase=Phase.CREATING)),
            MANAGED,
            ClusterHealth.PROGRESSING,
            "it is Creating",
        ),
    ],
)
def test_status_says_what_is_wrong_and_what_is_being_done(
    found: Facts, management: ManagementState | None, health: ClusterHealth, reason: str
) -> None:
    shown = status_of(found, management)
    assert shown.health is health
    assert re.search(reason, shown.reasons[0])


def test_status_without_an_observation_says_that_members_are_unknown() -> None:
    shown = rendered(tree(status_of(facts(memory=Memory(), observed_at=None))), 200)
    assert "masters: 1 of 1; etcd's members are not known" in shown
    assert "p: size unknown, 1 desired, autoscaling 1-5" in shown


def test_status_tree_wraps_to_80_columns_without_losing_words() -> None:
    progress = _running(
        waiting_for="a machine to boot " * 8, waiting_since=NOW, waiting_until=NOW, then="again"
    )
    shown = status_of(facts(progress=progress))
    narrow, wide = rendered(tree(shown), 80), rendered(tree(shown), 1000)
    assert max(len(line) for line in narrow.splitlines()) <= 80
    assert re.findall(r"\w+", narrow) == re.findall(r"\w+", wide)
    assert "192.168.0.1.i-1, cn-hangzhou-k, leader a1, healthy, Kubernetes 1.20.2" in wide


def test_deleted_add_on_is_shown_and_the_cluster_is_as_healthy_as_before() -> None:
    found = status_of(facts(memory=observed(addons={"DaemonSet kube-proxy": False})))
    assert (found.health, found.deleted_addons) == (ClusterHealth.HEALTHY, ["DaemonSet kube-proxy"])
    assert "deleted add-ons, not created again: DaemonSet kube-proxy" in rendered(tree(found), 200)


def test_serious_blocker_is_unhealthy_and_a_minor_one_is_a_warning() -> None:
    held = Problem(reason="NodeTerminating", message="Node n1 is held by example.com/keep")
    refused = Problem(
        reason="StatusRefused", message="webhook \x1b[2Jgate denies it", kind=EventKind.UNHEALTHY
    )
    lingering = status_of(facts(memory=observed(problems=(held,))))
    assert (lingering.health, lingering.warnings) == (ClusterHealth.HEALTHY, [held.message])
    blocked = status_of(facts(memory=observed(problems=(held, refused))))
    assert (blocked.health, blocked.reasons) == (ClusterHealth.UNHEALTHY, [refused.message])
    shown = rendered(tree(blocked), 200)
    assert f"warning: {held.message}" in shown
    assert "webhook \\x1b[2Jgate denies it" in shown


@pytest.mark.parametrize(("condition", "until"), [("RequestRefused", NOW), ("DeletionProtected", None)])
def test_pool_that_only_a_user_can_free_is_unhealthy(condition: str, until: datetime | None) -> None:
    found = status_of(facts(progress=_running(condition=condition, waiting_for="why", waiting_until=until)))
    assert (found.health, found.reasons) == (ClusterHealth.UNHEALTHY, ["waits: why"])


def test_autoscaled_pool_may_have_more_machines_than_its_manifest_says() -> None:
    found = status_of(facts(objects=objects(workers=0)))
    assert (found.health, found.pools[0].desired) == (ClusterHealth.HEALTHY, 1)


# --- the command ----------------------------------------------------------------------------------


def test_status_exit_code_is_the_health(cluster: str, user: User, capsys: Output) -> None:
    assert status.main([cluster, "--wait"]) == 0
    out = capsys.readouterr().out
    assert out.startswith(f"✓ {cluster}  Running, Healthy\n")
    assert "managed: yes, by " in out
    assert re.search(r"✓ \S+, cn-hangzhou-k, leader b2, healthy, Kubernetes 1\.20\.2", out)

    user.world.fail("launch_master", Fault.HANGS)
    assert scale.main([cluster, "--target-count", "3"]) == 0
    assert user.world.await_call("launch_master", 60)
    capsys.readouterr()
    assert status.main([cluster, "-o", "json"]) == 3
    shown = json.loads(capsys.readouterr().out)
    assert (shown["kind"], shown["health"], shown["name"]) == ("ClusterStatus", "Progressing", cluster)
    assert shown["waitingFor"]


def test_cluster_is_progressing_between_two_steps(cluster: str, user: User, capsys: Output) -> None:
    user.world.fail("launch_master", Fault.HANGS)
    assert scale.main([cluster, "--target-count", "3"]) == 0
    assert user.world.await_call("launch_master", 60)
    # The step ends, and the pass after it does not.
    user.world.fail("observe", Fault.HANGS)
    user.world.fail("launch_master", Fault.REPLY_LOST)
    while True:
        capsys.readouterr()
        assert status.main([cluster, "-o", "json"]) == 3
        if not json.loads(capsys.readouterr().out)["waitingFor"]:
            break


def test_status_reminds_of_a_key_that_was_never_verified(cluster: str, user: User, capsys: Output) -> None:
    user.bucket.put(names.secrets_key(cluster), b"sealed")
    try:
        assert status.main([cluster]) == 0
        assert re.search("reminder: .*wdrip key verify", capsys.readouterr().out)
        status.main([])
        assert len(re.findall("reminder: .*wdrip key verify", capsys.readouterr().err)) == 1
    finally:
        user.bucket.delete(names.secrets_key(cluster))


def test_status_works_while_temporal_is_unreachable(
    cluster: str, user: User, monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    monkeypatch.setenv("TEMPORAL_ADDRESS", "127.0.0.1:1")
    assert status.main([cluster]) == 1
    out = capsys.readouterr().out
    assert f"cannot tell whether {cluster} is managed: temporal.address: no Temporal server answers" in out
    assert "last good: " in out


def add_contexts(user: User, **providers: str) -> None:
    """Add contexts, given as name=provider. The provider `broken` is unreachable."""
    document = yaml.safe_load(user.config.read_text(encoding="utf-8"))
    broken = json.loads(json.dumps(document["providers"][0]))
    broken["name"] = "broken"
    broken["provider"]["value"]["endpoints"]["oss"] = "http://127.0.0.1:1"
    document["providers"].append(broken)
    for context, provider in providers.items():
        document["contexts"].append({"name": context, "context": {"provider-key": provider}})
    user.config.write_text(yaml.safe_dump(document), encoding="utf-8")


def test_status_of_all_contexts_is_a_line_each(cluster: str, user: User, capsys: Output) -> None:
    add_contexts(user, again="alibaba.local", far="broken")
    assert status.main([]) == 1
    captured = capsys.readouterr()
    head, *rows = [re.split("  +", line) for line in captured.out.splitlines()]
    assert head == ["NAME", "CONTEXT", "PHASE", "HEALTH", "MASTERS", "WORKERS", "BACKUP", "WHY"]
    assert [row[:3] for row in rows if row[0] == cluster] == [[cluster, "local", "Running"]]
    assert "warning: context far cannot be read: " in captured.err


def test_status_of_all_shows_a_cluster_that_is_not_understood(
    cluster: str, user: User, capsys: Output
) -> None:
    key = names.cluster_key("a-strange-one")
    user.bucket.put(key, b"{")
    try:
        assert status.main([]) == 1
        rows = [line.split() for line in capsys.readouterr().out.splitlines()]
        assert ["a-strange-one", "local", "not-understood"] in [row[:3] for row in rows]
        assert [cluster, "local", "Running"] in [row[:3] for row in rows]
        assert status.main(["-o", "json"]) == 1
        shown = {item["name"]: item for item in json.loads(capsys.readouterr().out)["items"]}
        assert shown["a-strange-one"]["notUnderstood"].startswith(f"{key} is ")
    finally:
        user.bucket.delete(key)


def test_status_of_all_in_one_context(cluster: str, user: User, capsys: Output) -> None:
    add_contexts(user, far="broken")
    status.main(["--context", "local"])
    captured = capsys.readouterr()
    assert cluster in captured.out
    assert "context far" not in captured.err
    assert status.main(["--context", "nowhere"]) == 2
    assert "there is no context nowhere" in capsys.readouterr().err


@pytest.mark.parametrize("command", [get, status])
def test_empty_list_says_how_to_create_a_cluster(
    command: ModuleType, user: User, monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    assert command.main([]) == 0
    assert "there is no cluster yet; create one with `wdrip create" in capsys.readouterr().err


def test_status_of_no_such_cluster(user: User, name: str, capsys: Output) -> None:
    user.bucket.ensure()
    assert status.main([name]) == 2
    assert f"there is no cluster `{name}`" in capsys.readouterr().err


@pytest.mark.parametrize("command", ["get", "status"])
def test_list_loads_only_what_it_uses(cluster: str, command: str) -> None:
    """Most of its time is that of imports: at most eight times as much as `wdrip -h`."""
    unused = (
        "Crypto.PublicKey._openssh",
        "aliyunsdkcore.auth",
        "alibabacloud_ecs20140526",
        "alibabacloud_ros20190910",
        "kubernetes",
        "aiohttp",
        "rich",
        "temporalio.client",
        "temporalio.worker",
    )
    script = (
        f"import sys; from starters.{command} import main; main([]);"
        f"print([name for name in {unused!r} if name in sys.modules], file=sys.stderr);"
        "from wdrip.process_exit import exit_process; exit_process(0)"
    )
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    assert cluster in done.stdout
    assert done.stderr.splitlines()[-1] == "[]"
