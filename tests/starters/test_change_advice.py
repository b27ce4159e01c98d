"""The commands that `wdrip apply` and `wdrip upgrade` advise are run word for word, and help."""

import re
from pathlib import Path

import pytest
from temporalio.testing import ActivityEnvironment

from activities.change import plan as planning
from activities.change.preflight.checks import require_valid_target
from activities.change.rehearsal import Rehearsals
from activities.store.packages import find_package, read_package_index
from activities.support.clients import ConfiguredClients
from starters.cli import main
from tests.advice.builds import use_small_sources
from tests.advice.follow import Output, find_arguments, follow
from tests.starters.changes import MODERN, cluster, publish
from tests.starters.conftest import User
from tests.starters.deployments import until
from tests.starters.errors import error_line
from tests.starters.recoveries import NEWEST, answer, restored
from tests.wdrip.backup_entries import entry
from tests.wdrip.planning.change import clusters
from tests.wdrip.planning.change.upgrades import run_until, versions_of
from tests.world.change_activities import NEW, OLD
from tests.world.planes import plane
from wdrip import names
from wdrip.errors import InvalidInput
from wdrip.models.backup.index import Quality
from wdrip.models.change.plan import ChangeRequest
from wdrip.models.change.rehearsal import RehearsalRequest
from wdrip.models.change.transitions import finish_stage, stop_change
from wdrip.models.change_state.change import ChangePhase, StageKind
from wdrip.models.change_state.template import Template
from wdrip.models.cluster.digests import master_digest, runs_package, worker_digest
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.change.preflight.scope import Scope
from wdrip.planning.gates.overload import wait_for_overload
from wdrip.planning.recovery.versions import choose_in_place, describe_target

pytestmark = pytest.mark.long

__all__ = ["cluster"]

UPGRADE = ("--kubernetes", NEW.versions.kubernetes, "--no-rehearsal", "--yes")
LARGER = {"iaas.instance": "ecs.c7.xlarge"}


def file(user: User, name: str, edits: dict) -> str:
    return user.cluster_file(name, lambda document: clusters.edit(document, MODERN | edits))


def observe(user: User, name: str):
    with user.world.cluster.changed:
        return user.world.cluster.observed(user.world.index[name], Memory()).observation


def add_old_backup(user: User, name: str, monkeypatch) -> None:
    """Add a backup from before the upgrade, and let a recovery accept the record's versions."""
    index = user.world.index
    uid = index[name].uid
    user.world.store = [entry(NEWEST, Quality.SOUND, name=name, cluster_uid=uid, **versions_of(OLD))]
    monkeypatch.setattr(
        "tests.world.recovery_activities.RecoveryTarget", lambda *_: describe_target(index[name], 1)
    )


def add_worker(user: User) -> None:
    with user.world.cluster.changed:
        user.world.cluster.add_workers("blue", 1)


@pytest.mark.parametrize("arguments", [["apply"], ["apply", "--stop", "--config", "c.yaml"]])
def test_a_file_is_applied_as_the_usage_error_advises(user: User, cluster: str, capsys: Output, arguments):
    machines = set(user.world.machines)
    assert main(arguments) == 2
    follow(capsys, "apply --config", "--yes", FILE=file(user, cluster, {"backup.keep": 9}))
    assert user.world.index[cluster].config.backup.keep == 9
    assert machines == user.world.machines.keys()


def test_the_masters_get_a_larger_instance_type_as_an_overload_advises(user: User, cluster: str):
    (master,) = user.world.cluster.masters()
    advice = wait_for_overload(plane(observe(user, cluster)), master.id).message
    assert main([*find_arguments(advice, "wdrip apply", {"FILE": file(user, cluster, LARGER)}), "--yes"]) == 0
    assert user.world.index[cluster].config.iaas.instance == LARGER["iaas.instance"]
    assert master.id not in user.world.cluster.hosts


def test_the_cluster_of_a_file_is_created(user: User, name: str, capsys: Output):
    path = user.cluster_file(name)
    assert main(["apply", "--config", path]) == 2
    follow(capsys, "create", "--wait", FILE=path)
    publish(user, name)
    assert main(["apply", "--config", path, "--plan"]) == 0


@pytest.mark.parametrize(
    ("refused", "advised"),
    [
        ("apply", "apply NAME"),
        ("apply --stop", "apply NAME"),
        ("upgrade {} --kubernetes 1.37.3", "upgrade"),
        ("upgrade {} --back", "upgrade"),
    ],
)
def test_a_change_is_stopped_and_leaves_the_cluster_as_it_was(user, cluster, capsys, refused, advised):
    machines, config = set(user.world.machines), user.world.index[cluster].config
    assert main(["pause", cluster]) == 0
    assert main(["apply", "--config", file(user, cluster, LARGER), "--yes", "--no-wait"]) == 0
    assert main(refused.format(cluster).split()) == 2
    follow(capsys, advised, NAME=cluster)

    assert main(["upgrade", cluster, "--back"]) == 2
    assert "--stop" not in error_line(capsys)
    assert main(["upgrade", cluster, *UPGRADE]) == 2
    follow(capsys, "resume")
    until(lambda: user.world.index[cluster].change.phase is ChangePhase.STOPPED)
    assert (user.world.index[cluster].config, set(user.world.machines)) == (config, machines)
    assert main(["upgrade", cluster, "--kubernetes", "1.37.3", "--plan"]) == 0


def test_an_upgrade_is_rehearsed_as_the_usage_error_advises(user: User, cluster: str, capsys: Output):
    machines = set(user.world.machines)
    assert main(["upgrade", cluster, "--back", "--rehearse"]) == 2
    follow(capsys, "upgrade", VERSION="1.37")
    assert "1.37.3 with backup" in capsys.readouterr().out
    assert (user.world.index[cluster].software, set(user.world.machines)) == (OLD, machines)


def test_an_upgrade_is_rolled_back_and_says_what_that_loses(user, cluster, capsys, monkeypatch):
    add_worker(user)
    assert main(["upgrade", cluster]) == 2
    follow(capsys, "upgrade", "--no-rehearsal", "--yes")
    assert user.world.index[cluster].software == NEW
    last_line = capsys.readouterr().err.splitlines()[-1]
    assert "loses every change since the upgrade" in last_line
    back = find_arguments(last_line, "wdrip upgrade")
    assert main(["upgrade", cluster, "--kubernetes", OLD.versions.kubernetes]) == 2
    assert find_arguments(error_line(capsys), "wdrip upgrade") == back

    add_old_backup(user, cluster, monkeypatch)
    assert main([*back, "--yes", "--no-wait"]) == 0
    assert main(["watch", cluster]) == 0
    answer(monkeypatch, "y\n")
    assert "the recovery loses every change after" in follow(capsys, "upgrade")
    assert restored(user, cluster)
    record = user.world.index[cluster]
    assert choose_in_place(record, user.world.store[0], observe(user, cluster).machines).software == OLD
    assert user.world.cluster.broken_rules == []


def upgrade_record(user: User, name: str, stage: StageKind | None = None):
    """Return the record during that stage of an upgrade, or after it. No machine is changed."""
    before = user.world.index[name]
    return run_until(before, clusters.upgrade(before, NEW.versions.kubernetes, OLD, NEW), stage)


def test_worker_nodes_that_were_rolled_back_are_upgraded_again(user, cluster, capsys):
    add_worker(user)
    world, path = user.world, file(user, cluster, {"kubernetes.version": NEW.versions.kubernetes})
    world.index[cluster] = upgrade_record(user, cluster).with_template(Template(worker_software=OLD))
    (master,), (worker,) = world.cluster.masters(), world.cluster.workers("blue")
    master.spec, worker.spec = master_digest(world.index[cluster]), worker_digest(world.index[cluster])
    publish(user, cluster)

    assert main(["apply", "--config", path]) == 0
    follow(capsys, "upgrade", "--yes")
    assert (world.index[cluster].worker_software, world.cluster.masters()) == (None, [master])
    (replacement,) = world.cluster.workers("blue")
    assert runs_package(world.index[cluster], replacement.spec, names.ROLE_WORKER, NEW)
    capsys.readouterr()
    assert main(["apply", "--config", path]) == 0
    assert capsys.readouterr().out == f"{cluster}: Nothing to change\n"


def test_masters_of_two_versions_are_rolled_back_and_then_finalized(user, cluster, capsys):
    world, middle = user.world, upgrade_record(user, cluster, StageKind.ROLL_MASTERS)
    stopped = stop_change(middle, "a new master failed", clusters.NOW, middle.change.previous)
    world.index[cluster] = finish_stage(stopped, clusters.NOW)
    world.cluster.add_masters(2)
    world.cluster.scale(3)
    *old, new = world.cluster.masters()
    new.spec = master_digest(middle)
    publish(user, cluster)

    assert main(["upgrade", cluster, "--finalize", "--yes"]) == 2
    follow(capsys, "upgrade", "--yes")
    assert main(["upgrade", cluster, "--finalize", "--yes"]) == 0
    assert (world.index[cluster].software, world.cluster.voting(), restored(user, cluster)) == (OLD, 3, [])
    assert {host.id for host in old} <= world.cluster.hosts.keys()
    assert world.cluster.broken_rules == []


def test_an_upgrade_whose_api_server_is_down_is_recovered_to_the_old_version(
    user, cluster, capsys, monkeypatch
):
    add_old_backup(user, cluster, monkeypatch)
    record = user.world.index[cluster] = upgrade_record(user, cluster, StageKind.FINISH_CONTROL_PLANE)
    user.world.cluster.masters()[0].spec = master_digest(record)
    user.world.cluster.api_up = False
    machines = observe(user, cluster).machines
    publish(user, cluster)
    assert main(["upgrade", cluster, "--back", "--plan"]) == 0

    assert "the recovery loses every change after" in follow(capsys, "recover", "--yes", "--no-wait")
    until(lambda: restored(user, cluster))
    assert choose_in_place(record, user.world.store[0], machines).software == OLD
    assert user.world.cluster.broken_rules == []


@pytest.fixture
def clients(user: User, monkeypatch, tmp_path: Path) -> ConfiguredClients:
    """The real clients of the user's bucket, into which `wdrip build` can upload."""
    use_small_sources(monkeypatch, tmp_path)
    return ConfiguredClients({"WDRIP_CONFIG": str(user.config)})


def build(user: User, version: str):
    assert main(["build", "--kubernetes", version, "--upload"]) == 0
    return find_upload(user, version)


def find_upload(user: User, version: str):
    return read_package_index(user.bucket).named(f"kubernetes-v{version}-linux-amd64")


def build_as_advised(refusal: pytest.ExceptionInfo) -> None:
    commands = re.findall("`(wdrip build [^`]*)`", str(refusal.value))
    assert commands
    assert {main(find_arguments(command, "wdrip build")) for command in commands} == {0}


def record_of(user: User, software):
    return clusters.cluster(software).model_copy(update={"provider": user.provider.key})


@pytest.mark.parametrize(
    "running", [clusters.V35, clusters.package("1.36.8", "3.6.8")], ids=["minor", "etcd"]
)
def test_the_packages_that_an_upgrade_lacks_are_built(user, clients, running):
    def plan():
        return clusters.upgrade(clusters.cluster(running), "1.37", *read_package_index(user.bucket).packages)

    if running is not clusters.V35:
        build(user, "1.37.3")
    with pytest.raises(InvalidInput, match="no package") as refusal:
        plan()
    build_as_advised(refusal)
    assert "to 1.37.3" in plan().summary


@pytest.mark.parametrize(
    ("deleted", "check"), [("1.36.8", "preflight"), ("1.37.3", "preflight"), ("1.37.3", "rehearsal")]
)
def test_a_deleted_package_of_an_upgrade_is_built_again(user, clients, monkeypatch, tmp_path, deleted, check):
    record = record_of(user, build(user, "1.36.8"))
    build(user, "1.37.3")
    signing = clients.bucket(record.provider)
    signing.put(names.cluster_key(record.name), record.model_dump_json(by_alias=True).encode())
    user.bucket.delete(find_upload(user, deleted).key)

    def run_check() -> None:
        new = find_upload(user, "1.37.3")
        if check == "preflight":
            require_valid_target(clients, Scope.of(record, clusters.upgrade(record, "1.37.3", new).stages))
        else:
            request = RehearsalRequest(
                cluster=record.name, uid=record.uid, provider=record.provider, reason="a test", package=new
            )
            ActivityEnvironment().run(Rehearsals(clients).check_rehearsal, request)

    with pytest.raises(InvalidInput, match=r"^package") as refusal:
        run_check()
    use_small_sources(monkeypatch, tmp_path, edition="built on another day")
    build_as_advised(refusal)
    run_check()


@pytest.fixture
def upgraded(user: User, cluster: str, clients: ConfiguredClients, monkeypatch):
    """Gives the cluster an upgrade from a package. A rollback is then planned by the real activity's code."""

    def upgrade_from(old):
        before = user.world.index[cluster].with_template(Template(software=old))
        new = clusters.package("1.36.9", old.versions.etcd)
        user.world.index[cluster] = run_until(before, clusters.upgrade(before, "1.36.9", new))
        publish(user, cluster)

    def plan_rollback(record, machines, members, *_):
        monkeypatch.setattr(planning, "machines_in_service", lambda *_: machines)
        monkeypatch.setattr(planning, "read_members", lambda *_: members)
        return planning.plan_rollback_or_finalize(clients, record, ChangeRequest(back=True))

    monkeypatch.setattr(planning, "check_rollback", lambda *_: [])
    monkeypatch.setattr("tests.world.change_activities.plan_rollback", plan_rollback)
    return upgrade_from


def test_the_deleted_package_of_a_rollback_is_built_again(
    user, cluster, upgraded, capsys, monkeypatch, tmp_path
):
    old = build(user, "1.36.8")
    upgraded(old)
    user.bucket.delete(old.key)
    assert main(["upgrade", cluster, "--back", "--plan"]) == 2
    use_small_sources(monkeypatch, tmp_path, edition="built on another day")
    follow(capsys, "build")
    assert main(["upgrade", cluster, "--back", "--plan"]) == 0
    installed = find_package(user.world.index[cluster].with_template(Template(software=old)), user.bucket)
    assert (installed.versions, bool(user.bucket.head(installed.key))) == (old.versions, True)


def test_no_build_is_advised_for_a_rollback_if_it_would_have_other_components(cluster, upgraded, capsys):
    upgraded(clusters.package("1.36.8", "3.6.8"))
    assert main(["upgrade", cluster, "--back", "--plan"]) == 2
    error = error_line(capsys)
    assert "previous versions" in error and "wdrip build" not in error


def test_a_cluster_without_a_quorum_is_recovered_before_its_rollback(
    user, cluster, upgraded, capsys, monkeypatch
):
    upgraded(build(user, "1.36.8"))
    add_old_backup(user, cluster, monkeypatch)
    (master,) = user.world.cluster.masters()
    user.world.cluster.break_machine(master.id)
    assert main(["upgrade", cluster, "--back", "--plan"]) == 2
    answer(monkeypatch, "y\n")
    follow(capsys, "recover")
    assert "every change after" in " ".join(capsys.readouterr().out.split())
    assert main(["upgrade", cluster, "--back", "--plan"]) == 0
