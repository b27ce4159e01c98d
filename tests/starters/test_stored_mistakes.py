"""A cluster that an earlier release created with mistakes is still managed, but gets no new one."""

from dataclasses import replace
from pathlib import Path

import pytest

from starters import adopt, apply, backup, recover, upgrade
from tests.activities.recovery.recoveries import secrets_of
from tests.starters.changes import MODERN, cluster, publish
from tests.starters.errors import error_line
from tests.starters.recoveries import NEWEST, restored
from tests.wdrip.backup_entries import entry
from tests.wdrip.models.files.samples import source
from tests.wdrip.planning.change.clusters import edit
from tests.world.change_activities import NEW
from wdrip import names
from wdrip.clients.oss import Bucket, BucketSettings
from wdrip.models.backup.index import Quality
from wdrip.models.base.parsing import read_with_mistakes
from wdrip.models.config.cluster import ClusterConfig
from wdrip.security.encryption import encrypt_object
from wdrip.store.keys.master_key import ensure_key

__all__ = ["cluster"]

WINDOW = {"schedule": "0 2 * * 6", "timeZone": "Etc/GMT+8"}
MISTAKES = {
    "iaas.workerCount": 5,
    "sans": ["10.0.0.256"],
    "maintenanceWindows": [WINDOW],
    "nodeSetup.all": {"preKubeadmCommands": ["echo {{ v1.region }}"]},
}


@pytest.fixture
def run(user, cluster):
    """Store `MISTAKES` with the cluster. Return a function that applies its file with other edits."""

    def write(edits):
        return user.cluster_file(cluster, lambda document: edit(document, MODERN | MISTAKES | edits))

    config, mistakes = read_with_mistakes(ClusterConfig, source(Path(write({})).read_text()))
    assert len(mistakes) == 3
    secrets = replace(secrets_of("c1"), setups={"r1-1": config.node_setup.all.reveal()})
    key = names.secrets_key(cluster)
    user.bucket.put(key, encrypt_object(secrets.to_bytes(), ensure_key(user.provider, user.bucket), key))
    node_setup = config.node_setup.with_revisions(lambda *_: "r1-1")
    stored = config.without_token().model_copy(update={"node_setup": node_setup})
    user.world.index[cluster] = user.world.index[cluster].model_copy(update={"config": stored})
    publish(user, cluster)
    return lambda edits: apply.main(["-f", write(edits), "--yes"])


def test_other_fields_are_changed(user, cluster, run):
    windows = [{"schedule": "0 3 * * 1"}, WINDOW]
    assert run({"deletionProtection": True, "maintenanceWindows": windows}) == 0
    config = user.world.index[cluster].config
    assert (config.deletion_protection, config.sans, config.iaas.worker_count) == (True, ["10.0.0.256"], 5)
    assert [window.time_zone for window in config.maintenance_windows] == ["UTC", "Etc/GMT+8"]


@pytest.mark.usefixtures("run")
def test_cluster_is_adopted_drilled_recovered_and_upgraded(user, cluster, capsys):
    assert adopt.main([cluster]) == 0
    assert backup.main(["verify", cluster, "--full"]) == 0
    assert "the full drill passed" in capsys.readouterr().out
    for origin, options in ((cluster, []), ("prod", ["-f", "prod", "--allow-shared-resources"])):
        user.world.store = [entry(NEWEST, Quality.SOUND, name=origin)]
        assert recover.main([cluster, *options, "--yes"]) == 0
        assert restored(user, cluster)[-1].endswith(f"{NEWEST} of {origin}")
    assert upgrade.main([cluster, "--kubernetes", NEW.versions.kubernetes, "--yes"]) == 0
    record = user.world.index[cluster]
    assert (record.software, record.config.sans, record.config.iaas.worker_count) == (NEW, ["10.0.0.256"], 5)


def test_new_mistake_is_rejected(run, capsys):
    for field, edits in {
        "iaas.workerCount": {"iaas.workerCount": 6},
        "sans[1]": {"sans": ["10.0.0.256", "10.0.0.257"]},
        "nodeSetup.all.preKubeadmCommands[0]": {"nodeSetup.all": {"preKubeadmCommands": ["echo {{ v1.a }}"]}},
    }.items():
        assert run(edits) == 2
        assert error_line(capsys).startswith(f"wdrip: {field}: ")


def test_cluster_in_a_public_bucket_is_changed_but_gets_no_public_second_bucket(run, capsys, monkeypatch):
    monkeypatch.setattr(Bucket, "settings", lambda _bucket: BucketSettings("public-read"))
    monkeypatch.setattr(Bucket, "has_public_policy", lambda _bucket: False)
    monkeypatch.setattr(Bucket, "blocks_public_access", lambda _bucket: False)
    assert run({"backup.copyTo.bucket": "wdrip-copies"}) == 2
    assert error_line(capsys).startswith("wdrip: backup.copyTo.bucket: anyone on the internet may read")
    assert run({"deletionProtection": True}) == 0
