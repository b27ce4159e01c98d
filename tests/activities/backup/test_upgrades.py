"""Backups while a cluster's masters run two packages, and after that."""

from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest

from activities.recovery.offers import read_backup_record
from activities.support import clock
from tests.activities.backup.harness import Harness, backed_up_cloud, running, store_members
from tests.activities.conftest import Run
from tests.wdrip.planning.change.clusters import NOW, V36, V37
from tests.wdrip.planning.change.upgrades import AFTER, BEFORE, NEW_MASTER, OLD_MASTER, backup, upgrading
from wdrip import names
from wdrip.errors import PermanentError
from wdrip.models.backup.index import Quality
from wdrip.models.change_state.change import StageKind


@pytest.fixture
def harness(tmp_path: Path, run: Run) -> Harness:
    """In the middle of the masters: the leader i-m1 is old, and i-m2 is new."""
    cloud = backed_up_cloud(tmp_path)
    made = Harness(cloud, run, running(cloud, upgrading(StageKind.ROLL_MASTERS)))
    tag(made, OLD_MASTER.spec, NEW_MASTER.spec)
    return made


def tag(harness: Harness, *specs: str) -> None:
    machines = harness.cloud.machines.machines
    for found, spec in zip(list(machines.values()), specs, strict=True):
        machines[found.instance_id] = replace(found, tags={**found.tags, names.TAG_SPEC: spec})


def store(harness: Harness, *entries) -> None:
    for entry in entries:
        harness.objects[entry.path] = b"x" * entry.size
        harness.store.write_entry(entry)


@pytest.mark.parametrize("remembered", [True, False])
def test_backup_is_taken_from_the_old_master_and_names_its_package_and_arguments(harness, remembered):
    if remembered:
        store_members(harness, True, False)
    entry = harness.take("a")
    assert (entry.member, entry.kubernetes_version) == (OLD_MASTER.node_name, "v1.36.8")
    stored = read_backup_record(harness.cloud.clients(), harness.record.provider, entry)
    assert (stored.software, stored.config.kubernetes) == (V36, BEFORE.config.kubernetes)


def test_backup_of_a_new_master_names_the_new_package_although_the_record_has_gone_back(harness):
    harness.record = harness.record.with_template(BEFORE.template).model_copy(update={"change": None})
    tag(harness, NEW_MASTER.spec, NEW_MASTER.spec)
    entry = harness.take("a")
    stored = read_backup_record(harness.cloud.clients(), harness.record.provider, entry)
    assert (entry.kubernetes_version, stored.software) == ("v1.37.3", V37)
    assert stored.config.kubernetes == AFTER.config.kubernetes


@pytest.mark.parametrize(("days", "finalized", "held"), [(6, False, 2), (7, False, 0), (0, True, 0)])
def test_last_backups_of_the_old_masters_are_held_for_a_week(harness, monkeypatch, days, finalized, held):
    monkeypatch.setattr(clock, "now", lambda: NOW + timedelta(days=days))
    harness.record = harness.record.model_copy(update={"way_back": None if finalized else AFTER.way_back})
    old = [backup(f"20251231-23{minute}", V36) for minute in (30, 20, 10)]
    new = [backup(f"20260101-00{minute}", V37) for minute in (30, 20, 10)]
    store(harness, *old, *new, backup("20251231-2340", V36, Quality.BAD))
    harness.retain()
    assert list(harness.store.index().entries) == [*new[:2], *old[:held]]


def test_drill_never_gives_a_newer_backup_to_an_older_etcd(harness):
    entry = backup("20260101-0010", V37)
    store(harness, entry)
    tag(harness, OLD_MASTER.spec, OLD_MASTER.spec)
    with pytest.raises(PermanentError, match="no running master can read"):
        harness.verify()
    assert harness.store.entry(entry.date).good

    tag(harness, OLD_MASTER.spec, NEW_MASTER.spec)
    harness.verify()
    assert [where for where, name, _ in harness.cloud.machines.commands if name == "verify-snapshot"] == [
        "i-m2"
    ]
