"""Real worker processes and their keys."""

import asyncio
import shutil
from collections.abc import Iterator
from datetime import UTC, datetime

import pytest
from temporalio.client import Client
from temporalio.contrib.pydantic import pydantic_data_converter

from starters import cli, key
from tests.advice.follow import find_arguments
from tests.starters.conftest import Backend
from tests.starters.key.team import Team, error_line
from wdrip import names
from wdrip.clients.temporal.connection import namespace_id
from wdrip.clients.temporal.worker_deployment import describe_deployment
from wdrip.models.backup.requests import BackupRequest
from wdrip.models.cluster.owner import Installation, Owner
from wdrip.security.encryption import generate_key_file
from wdrip.security.key_file import MasterKey
from wdrip.store.keys.encrypted_objects import find_record
from wdrip.store.keys.index import read_index
from wdrip.store.owners import write_owner

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]


@pytest.fixture(scope="module")
def shared_backend() -> Iterator[Backend]:
    with Backend() as running:
        yield running


@pytest.fixture
def backend(request) -> Iterator[Backend]:
    """Real workers poll the default queue, so the session's server must not see them."""
    if getattr(request, "param", None) == "new":
        with Backend() as running:
            yield running
    else:
        yield request.getfixturevalue("shared_backend")


new_server = pytest.mark.parametrize("backend", ["new"], indirect=True)
"""For tests that need a server which has seen no other worker."""


def versions(team):
    async def ask():
        return (await describe_deployment(await Client.connect(team.address))).versions

    return asyncio.run(ask())


@new_server
def test_worker_without_the_buckets_key_exits_and_registers_no_version(team: Team):
    before, other = team.fill().objects(), team.another_machine()
    for text, reason in (
        (None, "is missing"),
        ("", "is empty"),
        (MasterKey.generate().text(), f"is not the key of bucket {team.bucket_name}"),
    ):
        if text is not None:
            other.key_file.write_text(text, encoding="ascii")
        with other.worker() as worker:
            line = worker.line_with("ready")
            assert "not ready: provider alibaba.local" in line
            assert f"encryptionKeyFile: {other.key_file} {reason}" in line
            assert worker.wait() == 1
    assert versions(team) == ()
    assert team.objects() == before


def test_worker_wraps_the_key_and_one_without_a_key_file_starts_from_that_copy(team: Team):
    with team.fill().worker() as worker:
        worker.line_with(" ready: task queue")
    other = team.another_machine()
    with other.worker(WDRIP_GENERATE_KEY="0") as worker:
        worker.line_with(f"restored the missing encryption key {other.key_file}")
        worker.line_with(" ready: task queue")
    assert other.keys == team.keys


def test_worker_starts_despite_an_unknown_context_and_providers_whose_keys_it_lacks(team: Team):
    second = Team.new(team.home.with_name("second"), team.cloud, team.address).fill()
    team.fill().add_provider("alibaba.second", bucketName=second.bucket_name)
    team.add_provider("alibaba.third", encryptionKeyFile="~no-such-user/encryption.key")
    with team.worker(WDRIP_CONTEXT="removed") as worker:
        assert "WARNING" in worker.line_with(f"key of bucket {second.bucket_name}")
        worker.line_with(" ready: task queue")


def test_images_worker_generates_no_key_for_a_new_bucket(team: Team):
    with team.worker(WDRIP_GENERATE_KEY="0") as worker:
        assert "`wdrip key create`" in worker.line_with("not ready")
        assert worker.wait() == 1
    assert not team.key_file.exists()


def test_running_worker_stops_when_the_bucket_gets_another_key(team: Team):
    other = team.another_machine()
    generate_key_file(other.key_file)
    with other.worker() as worker:
        worker.line_with(" ready: task queue")
        assert key.main(["create"]) == 0
        assert f"is encrypted with key {team.keys.id}" in worker.line_with("not ready")
        assert worker.wait() == 1


@new_server
def test_rotation_waits_until_a_running_worker_was_given_the_new_key(team: Team, capsys):
    old, other = team.fill().keys.id, team.another_machine()
    shutil.copy(team.key_file, other.key_file)
    with other.worker() as worker:
        worker.line_with(" the current version")
        assert read_index(team.bucket).active == [old], "recorded for a bucket of 0.3.0"
        assert key.main(["rotate", "--timeout", "0"]) == 1
        error = error_line(capsys.readouterr().err)
        assert f"{worker.process.pid}@" in error
        assert f"append the lines of {team.key_file}" in error
        assert team.fingerprints() == {old}
        with other.key_file.open("ab") as file:
            file.write(team.key_file.read_bytes())
        assert cli.main(find_arguments(error, "wdrip key")) == 0
        assert team.fingerprints() == {team.keys.id} != {old}
        assert other.secrets() == team.secrets()
        assert worker.process.is_alive()


def test_worker_knows_its_installation_by_the_namespaces_id(team: Team):
    """The documented Backup request has no epoch, so the cluster's owner decides."""
    team.fill()

    async def is_accepted(epoch, own):
        client = await Client.connect(team.address, data_converter=pydantic_data_converter)
        where = Installation(
            "default at spelled.otherwise:7233", await namespace_id(client) if own else "other"
        )
        write_owner(team.bucket, "uid-prod", Owner.of(where, epoch=epoch, run="r", since=datetime.now(UTC)))
        record = find_record(team.bucket, "prod").model_copy(update={"epoch": epoch})
        team.bucket.put(names.cluster_key("prod"), record.model_dump_json(by_alias=True).encode())
        request = BackupRequest(cluster="prod", reason="on request", **dict(record.ref(team.bucket_name)))
        backup = await client.start_workflow(
            "Backup", request, id=f"backup-{epoch}", task_queue=names.TASK_QUEUE
        )
        async for event in backup.fetch_history_events(wait_new_event=True):
            if event.HasField("activity_task_completed_event_attributes"):
                return True
            if "another installation" in event.activity_task_failed_event_attributes.failure.message:
                return False
        raise AssertionError(f"the backup ended for another reason: {event}")

    with team.worker() as worker:
        worker.line_with(" the current version")
        assert not asyncio.run(is_accepted(1, own=False))
        assert asyncio.run(is_accepted(2, own=True))
