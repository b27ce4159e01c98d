"""`wdrip bootstrap` before its create: what stops it, and what it makes. The rest needs machines."""

import pytest

from starters import bootstrap
from tests.starters.doctor.conftest import SOLD_OUT
from tests.world.examples import example_config
from tests.world.existing import add_running_cluster
from tests.world.world import World
from wdrip import names
from wdrip.clients.errors import NotFoundError
from wdrip.errors import TemporaryError
from wdrip.models.cluster.record import Phase
from wdrip.planning.create.images import RECOMMENDED

pytestmark = pytest.mark.slow


@pytest.fixture
def builds(monkeypatch):
    """The versions that the builder was asked for. Each build loses its connection."""
    versions = []

    def build_package(_cache, version, _report):
        versions.append(version)
        raise TemporaryError("the download broke off")

    monkeypatch.setattr("wdrip.package.build.build_package", build_package)
    monkeypatch.setattr("starters.bootstrap.signal.signal", lambda *_: None)
    return versions


@pytest.mark.parametrize(
    ("sections", "arguments", "code", "text"),
    [
        ({"iaas": {"instance": SOLD_OUT}}, [], 2, "wdrip: iaas.instance: "),
        ({"kubernetes": {"version": "1.31.0"}}, [], 2, "kubernetes.version: "),
        ({"kubernetes": {"version": "1.37.3"}, "iaas": {"image": RECOMMENDED}}, [], 2, "etcd.version: "),
        ({"addons": {"metricsServer": True}}, [], 2, "addons.metricsServer: "),
        ({}, ["-w", "/no/such/folder/config"], 2, "--write: "),
    ],
    ids=["a check", "version", "etcd", "add-on", "kubeconfig"],
)
def test_nothing_is_made_or_built_for_what_cannot_work(
    sections, arguments, code, text, account, builds, capsys
):
    assert bootstrap.main(["--config", account.file(**sections), *arguments]) == code
    assert text in capsys.readouterr().err
    assert builds == []
    assert not account.provider.encryption_key_file.exists()
    with pytest.raises(NotFoundError):
        account.bucket.settings()


def test_a_second_run_repeats_a_failed_build_with_the_same_key(account, builds):
    assert bootstrap.main(["--config", account.file()]) == 1
    key = account.provider.encryption_key_file.read_bytes()
    assert bootstrap.main(["--config", account.file()]) == 1
    assert builds == ["1.20.2", "1.20.2"]
    assert account.provider.encryption_key_file.read_bytes() == key


@pytest.mark.parametrize(
    ("phase", "iaas", "code", "texts"),
    [
        (Phase.FAILED, {}, 2, ["is Failed", "wdrip delete"]),
        (Phase.RUNNING, {}, 1, ["wdrip adopt"]),
        (Phase.RUNNING, {"image": RECOMMENDED}, 1, ["wdrip adopt"]),
        (Phase.RUNNING, {"instance": "ecs.g6.large"}, 2, ["differs from the file in iaas.instance;"]),
    ],
)
def test_an_existing_cluster_is_never_created_again(phase, iaas, code, texts, account, builds, capsys):
    account.prepare()
    record = add_running_cluster(World(), example_config(account.name), "alibaba.acme").record
    content = record.model_copy(update={"phase": phase}).model_dump_json(by_alias=True).encode()
    account.bucket.put(names.cluster_key(account.name), content)
    assert bootstrap.main(["--config", account.file(iaas=iaas)]) == code
    printed = capsys.readouterr().err
    assert all(text in printed for text in texts), printed
    assert account.bucket.get(names.cluster_key(account.name)) == content
