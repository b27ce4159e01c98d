"""What `wdrip doctor` and `wdrip bootstrap` advise is run word for word, and helps."""

import time

import pytest

from starters.cli import main
from tests.advice.builds import use_small_sources
from tests.advice.follow import find_arguments, follow
from tests.starters.worker_clients import copy_entry
from tests.world.examples import example_config
from tests.world.existing import add_running_cluster
from tests.world.world import World
from wdrip import names
from wdrip.clients.credentials.policy import least_policy
from wdrip.models.cluster.record import Phase

pytestmark = pytest.mark.slow


@pytest.fixture
def world(account, _services, monkeypatch, tmp_path):
    """The world of this test's own worker."""
    use_small_sources(monkeypatch, tmp_path)
    monkeypatch.setattr(names, "TASK_QUEUE", account.name)
    monkeypatch.setattr("starters.view.follow._PAUSE_SECONDS", 0.2)
    # A simulated cluster has no secrets in the bucket.
    monkeypatch.setattr("starters.client.kubeconfig.write_kubeconfig", lambda *_: None)
    world = World()
    with _services[1].worker(account.name, world):
        yield world


@pytest.mark.parametrize(
    ("check", "command", "mended"),
    [
        ("bucket", "build", "is private"),
        ("key", "key", "has key"),
        ("key", "bootstrap", "has key"),
        ("package", "build", "has Kubernetes"),
        ("package", "bootstrap", "has Kubernetes"),
    ],
)
def test_what_a_new_account_lacks_is_made(account, world, check, command, mended):
    warning = account.check(fails=[])[check]["message"]
    assert main(find_arguments(warning, f"wdrip {command}", {"FILE": account.file()})) == 0
    assert mended in account.check(fails=[])[check]["message"]
    assert bool(world.billed()) == (command == "bootstrap")
    assert not world.billed() or "creates a cluster" in warning


def test_the_second_bucket_is_made_by_a_create(account, world):
    copies = f"{account.name}-copies"
    account.configure(policy=least_policy([account.name, copies]))
    account.prepare()
    file = account.file(backup={"copyTo": {"bucket": copies}})
    (check,) = (
        item for item in account.check("--config", file, fails=[]).values() if copies in item["message"]
    )
    assert main([*find_arguments(check["message"], "wdrip create", {"FILE": file}), "--wait"]) == 0
    assert "is private" in account.check("--config", file, fails=[])[check["name"]]["message"]


def test_a_failed_cluster_makes_way_for_a_bootstrap(account, world, capsys):
    account.prepare()
    name, bootstrap = account.name, ["bootstrap", "--config", account.file()]
    failed = add_running_cluster(world, example_config(name), "alibaba.acme").record
    world.index[name] = failed.model_copy(update={"phase": Phase.FAILED})
    copy_entry(world, account.bucket, name)
    assert main(bootstrap) == 2
    assert "which deletes its machines and their data" in follow(capsys, "delete", "--yes")
    assert world.billed() == []
    assert "remove_backups" not in world.calls
    copy_entry(world, account.bucket, name)
    # The world simulates one cluster, and a delete leaves its etcd members and Nodes behind.
    with world.cluster.changed:
        world.cluster.members.clear()
        world.cluster.nodes.clear()
    assert main(bootstrap) == 0
    assert world.index[name].uid != failed.uid


def test_file_that_differs_from_its_cluster_is_applied_before_a_bootstrap(account, world, capsys):
    account.prepare()
    assert main(["bootstrap", "--config", account.file()]) == 0
    copy_entry(world, account.bucket, account.name)
    assert main(["bootstrap", "--config", account.file()]) == 0
    file = account.file(backup={"keep": 8})
    capsys.readouterr()
    assert main(["bootstrap", "--config", file]) == 2
    assert main([*find_arguments(capsys.readouterr().err, "wdrip apply", {"FILE": file}), "--yes"]) == 0
    deadline = time.monotonic() + 30
    while world.index[account.name].config.backup.keep != 8 and time.monotonic() < deadline:
        time.sleep(0.1)
    copy_entry(world, account.bucket, account.name)
    assert main(["bootstrap", "--config", file]) == 0
