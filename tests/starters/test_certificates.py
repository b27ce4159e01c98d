"""`wdrip certificates rotate` and `wdrip get certificates`. Their advice is carried out word for word."""

import json
from datetime import UTC, datetime, timedelta

import pytest

from activities.rotation.plan import plan_rotation_request
from starters.cli import main
from tests.advice import kubectl
from tests.advice.follow import find_arguments, follow
from tests.starters.changes import cluster, publish
from tests.starters.completions import completed
from tests.starters.conftest import User
from tests.starters.deployments import until
from tests.starters.errors import assert_invalid, error_line
from tests.starters.worker_clients import make_clients
from tests.wdrip.security.generations import bundle_when
from tests.world.change_activities import OLD
from wdrip import names
from wdrip.models.change_state.rotation import Rotation, RotationPhase, Trust
from wdrip.models.change_state.way_back import Release, WayBack
from wdrip.models.reconcile.memory import CertificateEnd
from wdrip.planning.masters.certificates import describe_expiry
from wdrip.security.encryption import encrypt_object, load_key

__all__ = ["cluster"]


@pytest.fixture(autouse=True)
def _read_the_simulated_memory(user: User, monkeypatch) -> None:
    monkeypatch.setattr("starters.view.follow._PAUSE_SECONDS", 0.2)
    monkeypatch.setattr(
        "starters.shared.change.read_memory", lambda _, one: user.world.memories.get(one.name)
    )


def rotate(*arguments: str) -> int:
    return main(["certificates", "rotate", *arguments])


def edit_record(user: User, name: str, **fields) -> None:
    user.world.index[name] = user.world.index[name].model_copy(update=fields)
    publish(user, name)


def store_bundle(user: User, name: str, state: str) -> None:
    key = names.secrets_key(name)
    user.bucket.put(key, encrypt_object(bundle_when(state).to_bytes(), load_key(user.provider), key))


def put_in_phase(user: User, name: str, phase: RotationPhase) -> None:
    """Give the record, the secrets and all machines the new credentials, and the old ones too."""
    trust, now, world = Trust(serial=2, issuer=2, other=1), datetime.now(UTC), user.world.cluster
    edit_record(user, name, rotation=Rotation(phase=phase, since=now, old=1, new=2, trust=trust, settled=now))
    store_bundle(user, name, "issuing")
    world.bundle = trust
    for host in world.hosts.values():
        host.trust, world.nodes[host.node_name].credentials = trust, "2"


def phase_of(user: User, name: str) -> RotationPhase:
    return user.world.index[name].rotation.phase


def test_a_plan_and_bad_input_change_nothing(user, cluster, capsys):
    assert rotate(cluster, "--plan", "-o", "json") == 0
    plan = json.loads(capsys.readouterr().out)
    assert (plan["kind"], plan["stages"][0]["kind"]) == ("ChangePlan", "BackUp")
    assert any("outage" in note for note in plan["notes"])
    for arguments, field in {
        f"{cluster} --complete --stop": "--complete",
        f"{cluster} --complete --yes": "--complete",
        f"{cluster} --stop --yes": "--stop",
        f"{cluster} --plan --yes": "--plan",
        cluster: "--yes",
        "missing --yes": "--name",
    }.items():
        assert rotate(*arguments.split()) == 2
        assert_invalid(error_line(capsys), field)
    user.world.cluster.hang(user.world.cluster.masters()[0].id)
    assert rotate(cluster, "--yes") == 2
    assert_invalid(error_line(capsys), "name", "etcd")
    assert (user.world.index[cluster].change, user.world.index[cluster].rotation) == (None, None)


def test_kubernetes_1_20_is_rejected_with_the_reason(user, name, capsys):
    record = user.add_cluster(name)
    assert rotate(name, "--yes") == 2
    assert_invalid(error_line(capsys), "name", "1.34 or later")
    assert "create another cluster" in describe_expiring_ca(record)


def test_without_the_encryption_key_nothing_begins(user, cluster, capsys, monkeypatch):
    store_bundle(user, cluster, "original")
    clients = make_clients(user)
    monkeypatch.setattr(
        "tests.world.change_activities.plan_rotation",
        lambda record, action, *_: plan_rotation_request(clients, record, action, ()),
    )
    user.provider.encryption_key_file.unlink()
    assert rotate(cluster, "--yes") == 2
    assert "encryption.key" in error_line(capsys)
    assert user.world.index[cluster].change is None
    assert not user.provider.encryption_key_file.exists()


def describe_expiring_ca(record) -> str:
    now = datetime.now(UTC)
    every = {"/etc/kubernetes/pki/ca.crt": now + timedelta(days=100)}
    report = CertificateEnd(file="admin.conf", ends=now + timedelta(days=99), read=now, every=every)
    return describe_expiry({"i-1": report}, now, record)


@pytest.mark.long
def test_an_expiring_ca_is_replaced_and_a_paused_worker_catches_up_as_advised(user, cluster, capsys):
    world = user.world.cluster
    with world.changed:
        world.add_workers("blue", 1)
        (away,) = world.workers("blue")
        away.status, world.nodes[away.node_name].paused = "Stopped", True
    machines, advice = set(world.hosts), describe_expiring_ca(user.world.index[cluster])
    assert main([*find_arguments(advice, "wdrip certificates"), "--yes"]) == 0
    assert f"{away.node_name} are outdated" in follow(capsys, "certificates", "--yes", "-o", "json")
    output = capsys.readouterr()
    assert json.loads(output.out)["kind"] == "ChangePlan"
    assert phase_of(user, cluster) is RotationPhase.COMPLETED

    assert kubectl.find_command(output.err) == f"kubectl annotate node {away.node_name} wdrip/paused-"
    with world.changed:
        world.nodes[away.node_name].paused = False
        world.changed.notify_all()
    world.hurry(600)
    until(lambda: away.trust == world.bundle and not user.world.memories[cluster].memory.problems)
    assert set(world.hosts) == machines


@pytest.mark.long
def test_a_second_rotation_is_possible_once_the_first_is_completed_as_advised(user, cluster, capsys):
    put_in_phase(user, cluster, RotationPhase.WAITING)
    assert rotate(cluster, "--yes") == 2
    follow(capsys, "certificates", "--yes")
    assert rotate(cluster, "--plan") == 0


@pytest.mark.parametrize(
    ("phase", "goal"),
    [(RotationPhase.STARTING, RotationPhase.WAITING), (RotationPhase.STOPPING, RotationPhase.STOPPED)],
)
@pytest.mark.long
def test_an_interrupted_rotation_is_continued_as_advised(user, cluster, capsys, phase, goal):
    put_in_phase(user, cluster, phase)
    assert main(["get", "certificates", cluster]) == 0
    follow(capsys, "certificates", "--yes")
    assert phase_of(user, cluster) is goal
    assert "interrupted" not in capsys.readouterr().err


def test_a_rollback_window_is_ended_as_advised(user, cluster, capsys):
    release = Release(config=user.world.index[cluster].config, software=OLD)
    now = datetime.now(UTC)
    edit_record(user, cluster, way_back=WayBack(old=release, new=release, until=now + timedelta(1)))
    assert rotate(cluster, "--yes") == 2
    follow(capsys, "upgrade", "--yes")
    assert rotate(cluster, "--plan") == 0


def test_nobody_is_advised_to_interrupt_a_running_rotation(user, cluster, capsys):
    assert main(["pause", cluster]) == 0
    assert rotate(cluster, "--yes", "--no-wait") == 0
    assert rotate(cluster, "--yes") == 2
    assert "--stop" not in error_line(capsys)
    publish(user, cluster)
    assert main(["upgrade", cluster, "--stop"]) == 0
    assert "interrupts the rotation" in capsys.readouterr().err


def test_both_generations_of_cas_are_shown_with_their_age_if_the_key_is_there(user, cluster, capsys):
    put_in_phase(user, cluster, RotationPhase.WAITING)
    assert main(["get", "certificates", cluster]) == 0
    output = capsys.readouterr()
    assert (len(output.out.splitlines()), output.err.count(" old, expires on ")) == (1, 6)
    assert main(["get", "certificates", cluster, "-o", "json"]) == 0
    shown = json.loads(capsys.readouterr().out)
    assert shown["rotation"]["phase"] == "Waiting"
    found = [(ca["generation"], ca["issuing"], ca["ageDays"]) for ca in shown["authorities"]]
    assert found == [(2, True, 0)] * 3 + [(1, False, 0)] * 3

    user.provider.encryption_key_file.unlink()
    assert main(["get", "certificates", cluster, "-o", "json"]) == 0
    output = capsys.readouterr()
    assert json.loads(output.out)["authorities"] is None
    assert "the CAs cannot be shown" in output.err


def test_the_shell_completes_the_command_its_flags_and_the_cluster(cluster):
    assert completed("certificates", "r") == ["renew", "rotate"]
    assert completed("certificates", "rotate", "--com") == ["--complete"]
    assert completed("certificates", "rotate", "c-") == [cluster]
