"""Runs of the workflows for a backup's objects, whose histories a test replays."""

from pathlib import Path
from tempfile import TemporaryDirectory

from temporalio.client import WorkflowHistory

from tests.objects.items import item
from tests.objects.lab import open_lab
from tests.objects.memory_api import MemoryApi
from wdrip.security.bundle import SecretsBundle


def play_objects() -> dict[str, WorkflowHistory]:
    """Return the histories by name. Each run passes over one backup."""
    settings = item("ConfigMap", "settings", data={"a": "1"})
    with TemporaryDirectory() as folder, open_lab(Path(folder), SecretsBundle.new("")) as lab:
        api = MemoryApi(item("Namespace", "shop"), settings)
        cluster = lab.add_cluster(api.open)
        cluster.back_up()
        api.objects.clear()
        cluster.back_up()
        api.put(settings | {"data": {}})
        handles = {
            "find-objects": cluster.start("FindObjects", namespace="shop"),
            "diff-backup": cluster.start("DiffBackup", namespace="shop"),
            "restore-objects": (restore := cluster.start("RestoreObjects", namespace="shop", overwrite=True)),
        }
        lab.run(restore.execute_update("approve", cluster.decide_on(cluster.await_plan(restore))))
        for handle in handles.values():
            lab.run(handle.result())
        return {name: lab.run(handle.fetch_history()) for name, handle in handles.items()}
