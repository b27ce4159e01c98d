"""The in-memory cloud answers parallel requests one after the other."""

from threading import Thread

from tests.activities.scripted import ScriptedMachines


def test_machine_that_is_deleted_during_a_listing_stays_deleted():
    ecs = ScriptedMachines()
    for instance_id in ("i-1", "i-2"):
        ecs.add(instance_id, {}, "worker")
    deletion = Thread(target=ecs.delete_instance, args=("i-1",))

    class DeletingIds(list):
        def __contains__(self, instance_id):
            if instance_id == "i-1":
                deletion.start()
                deletion.join(0.1)
            return True

    assert len(ecs.instances(ids=DeletingIds())) == 2
    deletion.join()
    assert list(ecs.machines) == ["i-2"]
