"""The advice about creates, deletions and set-ups is run word for word, and helps."""

import asyncio
from pathlib import Path

import pytest

from activities.change.plan import ChangePlanning
from activities.create.validation import Validation
from activities.machine.node_setup import MachineSetup
from activities.store.index import Index
from activities.store.node_setups import read_uploaded_setups
from activities.tasks import NodeTask
from starters.cli import main
from starters.client.cluster import request_apply, request_create
from starters.client.cluster_file import read_cluster_config
from starters.client.session import cluster_context, load_config
from starters.client.temporal import connect_with_worker
from tests.activities.recovery.recoveries import secrets_of
from tests.advice.follow import find_arguments, follow
from tests.starters.changes import MODERN, cluster
from tests.starters.conftest import User
from tests.starters.worker_clients import copy_entry, make_clients, run_activity
from tests.wdrip.planning.change.clusters import edit
from tests.world.stage import ENOUGH_SECONDS, POLL_SECONDS, Stage
from tests.world.world import Fault
from wdrip import names
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.change.plan import ChangeRequest, PlanTask
from wdrip.models.cluster.record import Phase
from wdrip.models.cluster.requests import CreateRequest
from wdrip.planning.events.messages import describe_event
from wdrip.planning.pools.spec import find_setup_problems
from wdrip.security.encryption import encrypt_object, load_key

pytestmark = pytest.mark.long

__all__ = ["cluster"]

_CONFIRMED = ("--yes", "--wait")
_SETUP = {"nodeSetup.named.gpu": {"preKubeadmCommands": ["echo swordfish"]}}


def write_file(user: User, name: str, edits: dict) -> str:
    return user.cluster_file(name, lambda document: edit(document, edits))


def delete_as_advised(user: User, name: str, message: str) -> None:
    """Afterwards nothing is billed, and the name is free."""
    user.world.lift_faults()
    copy_entry(user.world, user.bucket, name)
    assert main([*find_arguments(message, "wdrip delete"), *_CONFIRMED]) == 0
    assert (user.world.billed(), user.world.index) == ([], {})
    copy_entry(user.world, user.bucket, name)


@pytest.mark.parametrize("left_by", ["--keep-on-failure", "a failed rollback"])
def test_what_a_failed_create_left_is_deleted(user: User, name: str, capsys, left_by: str) -> None:
    is_kept = left_by == "--keep-on-failure"
    user.world.fail("start_first_etcd", Fault.REFUSED)
    user.world.fail("delete_stack", Fault.REFUSED)
    file = write_file(user, name, {"deletionProtection": is_kept})
    assert main(["create", "--config", file, "--wait", *([left_by] if is_kept else [])]) == 1
    error, note = capsys.readouterr().err, user.world.index[name].notes[-1]
    assert "start_first_etcd was refused" in error
    assert find_arguments(note, "wdrip delete") == find_arguments(error, "wdrip delete")
    assert user.world.billed()
    delete_as_advised(user, name, error)
    assert "remove_backups" not in user.world.calls


@pytest.mark.parametrize("told_by", ["the command", "a notification"])
def test_a_failed_delete_is_repeated(user: User, name: str, capsys, told_by: str) -> None:
    user.start_cluster(name)
    user.world.fail("delete_stack", Fault.REFUSED)
    assert main(["delete", name, *_CONFIRMED]) == 1
    (event,) = (event for event in user.world.history.values() if event.reason == "delete")
    notified = describe_event(name, event, "en", "").command
    delete_as_advised(user, name, capsys.readouterr().err if told_by == "the command" else notified)
    assert "remove_backups" not in user.world.calls


def test_the_notification_of_a_failed_delete_repeats_the_deletion_of_the_backups(
    user: User, name: str
) -> None:
    user.start_cluster(name)
    user.world.fail("remove_backups", Fault.REFUSED)
    assert main(["delete", name, "--delete-backups", *_CONFIRMED]) == 1
    (event,) = (event for event in user.world.history.values() if event.reason == "delete")
    notified = describe_event(name, event, "en", "")
    user.world.calls.clear()
    delete_as_advised(user, name, notified.command)
    assert "remove_backups" in user.world.calls
    assert "the cluster and its backups" in notified.what


def test_a_failed_delete_is_repeated_with_its_options(user: User, name: str, capsys) -> None:
    record = user.add_cluster(name, lambda document: edit(document, {"deletionProtection": True}))
    user.world.index[name] = record.model_copy(update={"phase": Phase.FAILED})
    copy_entry(user.world, user.bucket, name)
    user.world.fail("remove_backups", Fault.REFUSED)
    assert main(["delete", name, "--force", "--delete-backups", *_CONFIRMED]) == 1
    user.world.calls.clear()
    delete_as_advised(user, name, capsys.readouterr().err)
    assert "remove_backups" in user.world.calls


@pytest.mark.parametrize("state", ["being created", "failed and protected"])
def test_a_refused_delete_is_forced_and_retains_the_backups(user: User, name: str, capsys, state) -> None:
    if state == "being created":
        user.world.fail("init_control_plane", Fault.HANGS)
        assert main(["create", "--config", user.cluster_file(name)]) == 0
        assert user.world.await_call("init_control_plane", ENOUGH_SECONDS)
    else:
        user.world.fail("start_first_etcd", Fault.REFUSED)
        file = write_file(user, name, {"deletionProtection": True})
        assert main(["create", "--config", file, "--wait", "--keep-on-failure"]) == 1
        copy_entry(user.world, user.bucket, name)
    capsys.readouterr()
    assert main(["delete", name, *_CONFIRMED]) == 2
    assert "--force" in capsys.readouterr().err
    assert user.world.billed()
    assert main(["delete", name, "--force", *_CONFIRMED]) == 0
    assert (user.world.billed(), user.world.index) == ([], {})
    assert "remove_backups" not in user.world.calls


def test_a_cluster_whose_workflow_has_the_name_is_deleted(user: User, name: str, capsys) -> None:
    user.start_cluster(name)
    user.bucket.delete(names.cluster_key(name))
    create = ["create", "--config", user.cluster_file(name)]
    assert main(create) == 2
    assert "which deletes its machines and their data" in follow(capsys, "delete", *_CONFIRMED)
    assert "remove_backups" not in user.world.calls
    assert main(create) == 0


def test_a_cluster_that_claimed_the_name_first_is_deleted(user: User, name: str) -> None:
    second = user.start_cluster(name).model_copy(update={"uid": "second"})
    claim = Index(make_clients(user)).claim_name
    with pytest.raises(InvalidInput, match="which deletes its machines and their data") as refused:
        run_activity(claim, second)
    delete_as_advised(user, name, str(refused.value))
    assert "remove_backups" not in user.world.calls
    run_activity(claim, second)


def test_a_cluster_whose_cancellation_was_refused_is_deleted(user: User, name: str) -> None:
    async def request_cancellation() -> str:
        stage = Stage(await connect_with_worker(load_config()), user.world, name)
        await stage.handle.cancel()
        async with asyncio.timeout(ENOUGH_SECONDS):
            while not (refused := [item for item in await stage.operations() if item.what == "cancel"]):
                await asyncio.sleep(POLL_SECONDS)
        return refused[0].detail

    user.start_cluster(name)
    refusal = asyncio.run(request_cancellation())
    assert "deletes the cluster and its data" in refusal
    delete_as_advised(user, name, refusal)
    assert "remove_backups" not in user.world.calls


def make_request(user: User, file: str, **fields: object) -> CreateRequest:
    """Return the request that a program would send for this file."""
    config = read_cluster_config(Path(file)).without_token()
    return CreateRequest(config=config, **dict(cluster_context(user.provider)), **fields)


def test_a_secret_that_a_request_may_not_carry_is_sent_by_the_command(user: User, name: str) -> None:
    async def send(request: CreateRequest) -> None:
        await request_create(await connect_with_worker(load_config()), request)

    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "ccm"}}
    with pytest.raises(InvalidInput, match=r"is a Secret.*addons\.manifests") as refused:
        asyncio.run(send(make_request(user, user.cluster_file(name), manifests=[secret])))
    (user.home / "ccm.yaml").write_text(str(secret))
    file = write_file(user, name, {"addons.manifests": ["ccm.yaml"]})
    assert main([*find_arguments(str(refused.value), "wdrip create", {"FILE": file}), "--wait"]) == 0
    assert "apply_manifests" in user.world.calls


def test_a_setup_that_a_request_may_not_carry_is_sent_by_a_create(user: User, name: str) -> None:
    clients, file = make_clients(user), write_file(user, name, _SETUP)
    with pytest.raises(InvalidInput, match="cannot be sent in a request") as refused:
        run_activity(Validation(clients).validate_cluster, make_request(user, file))
    assert main([*find_arguments(str(refused.value), "wdrip create", {"FILE": file}), "--wait"]) == 0
    # The simulated worker leaves the uploads in the bucket.
    uploads = user.bucket.list(names.TRANSIT_PREFIX)
    upload = max(uploads, key=lambda stored: stored.size).key
    user.world.index[name].config.node_setup.require_known(read_uploaded_setups(clients, "", upload))


@pytest.mark.parametrize("problem", ["cannot be sent in a request", "has no set-up", "secrets lack"])
def test_a_setup_is_applied(user: User, cluster: str, monkeypatch, problem: str) -> None:
    clients, file = make_clients(user), write_file(user, cluster, MODERN | _SETUP)
    planning, machines = ChangePlanning(clients), set(user.world.machines)

    async def store_and_apply(client, request, record):
        """The simulated worker does not store set-ups."""
        run_activity(planning.store_setups, PlanTask(cluster=record.key, request=request))
        return await request_apply(client, request, record)

    def reset_secrets() -> None:
        key = names.secrets_key(cluster)
        user.bucket.put(key, encrypt_object(secrets_of("c1").to_bytes(), load_key(user.provider), key))

    def set_up_machine() -> None:
        record = user.world.index[cluster]
        node = NodeTask(record=record, machine=record.machines[0])
        run_activity(MachineSetup(clients, node, "gpu").run_before_join)

    def find_pool_problems() -> list[str]:
        pool = NodePoolSpec.model_construct(setup="gpu")
        return list(map(str, find_setup_problems(pool, user.world.index[cluster].config.node_setup)))

    monkeypatch.setattr("starters.shared.change.request_apply", store_and_apply)
    monkeypatch.setattr(MachineSetup, "_run", lambda *_: None)
    reset_secrets()
    if problem == "has no set-up":
        (message,) = find_pool_problems()
    elif problem == "secrets lack":
        assert main(["apply", "--config", file, *_CONFIRMED]) == 0
        copy_entry(user.world, user.bucket, cluster)
        reset_secrets()
        with pytest.raises(PermanentError) as failure:
            set_up_machine()
        message = str(failure.value)
    else:
        request = ChangeRequest(config=make_request(user, file).config)
        task = PlanTask(cluster=user.world.index[cluster].key, request=request)
        with pytest.raises(InvalidInput) as refused:
            run_activity(planning.plan_change, task)
        message = str(refused.value)
    assert problem in message

    assert main([*find_arguments(message, "wdrip apply", {"FILE": file}), *_CONFIRMED]) == 0

    assert find_pool_problems() == []
    set_up_machine()
    assert machines == user.world.machines.keys(), "none of them has this set-up"
