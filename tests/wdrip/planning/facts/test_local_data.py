"""The memory of local data is bounded, and forgets nothing because something is missing from a list."""

from tests.wdrip.planning.healing_helpers import pool_of
from wdrip.models.reconcile.local_data import LocalVolume, Mount, NodeData
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.facts.known_machines import retain_workers
from wdrip.planning.facts.local_data import MAX_ABSENT, MAX_VOLUMES, add_mounts, update_local_data
from wdrip.planning.workloads.volumes import VolumeLocations

DIRECTORY = LocalVolume(name="/srv/db", by_mount=True, writer="shop/db-0")
VOLUME = LocalVolume(name="pv", claim="shop/data")


def observe(**fields):
    return pool_of(1)[0].look().model_copy(update=fields)


def test_a_machine_has_few_entries_but_keeps_each_claim_that_only_a_mount_locates():
    volumes = [
        one.model_copy(update={"name": f"{one.name}{number}", "pods": ("shop/db-0",)})
        for one in (VOLUME, DIRECTORY, VOLUME.model_copy(update={"by_mount": True}))
        for number in range(30)
    ]
    (kept,) = update_local_data(Memory(), observe(mounts={"10.0.0.1.i-a": tuple(volumes)}), ["i-a"]).values()
    assert (len(kept), any(volume.pods for volume in kept)) == (2 * MAX_VOLUMES + 30, False)


def test_data_is_remembered_for_the_machines_that_disappeared_last():
    memory = Memory(local_data={"10.0.0.1.i-last": (DIRECTORY,), "10.0.0.1.i-empty": ()})
    old = {f"10.0.0.1.i-{number}": (DIRECTORY,) for number in range(MAX_ABSENT)}
    memory = Memory(local_data=update_local_data(memory, observe(mounts=old), ["i-last", "i-empty"]))
    assert list(update_local_data(memory, observe(), [])) == [*list(old)[1:], "10.0.0.1.i-last"]


def test_a_failed_read_changes_nothing():
    memory = Memory(local_data={"10.0.0.1.i-a": (VOLUME, DIRECTORY)})
    observation = observe(node_data={"10.0.0.1.i-a": NodeData(unknown="forbidden")})
    assert update_local_data(memory, observation, ["i-a"]) == memory.local_data


def test_a_volume_that_is_missing_after_a_recovery_was_not_deleted_by_a_user():
    memory, nothing = Memory(local_data={"10.0.0.1.i-a": (VOLUME,)}), VolumeLocations((), ())
    assert nothing.find_data("10.0.0.1.i-a", (), memory.local_data["10.0.0.1.i-a"]).volumes == ()
    (lost,) = nothing.find_data("10.0.0.1.i-a", (), retain_workers(memory).local_data["10.0.0.1.i-a"]).volumes
    assert lost.describe() == "claim shop/data from before a recovery"


def test_a_reported_mount_is_added_once_unless_it_is_on_a_data_disk_of_another_pool():
    reported = (DIRECTORY, VOLUME.model_copy(update={"name": ""}), LocalVolume(name="/var/log"), DIRECTORY)
    memory = add_mounts(
        Memory(local_data={"a": (VOLUME,)}), [Mount(node="a", volume=one) for one in reported]
    )
    assert memory.local_data == {"a": (VOLUME, DIRECTORY)}
