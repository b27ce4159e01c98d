"""Stores what wdrip has last seen on the machines of a scripted cluster."""

from datetime import UTC, datetime

from wdrip import names
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.stored_memory import StoredMemory


def remember(recovery, volumes):
    """Replace the memory. volumes: the local volumes of each machine that was seen, by instance id."""
    machines = recovery.cloud.machines.machines
    data = {names.node_name(machines[key].private_ip, key): tuple(found) for key, found in volumes.items()}
    memory = StoredMemory(
        cluster_uid=recovery.record.uid, version=1, at=datetime.now(UTC), memory=Memory(local_data=data)
    )
    recovery.objects[names.memory_key(recovery.record.name)] = memory.model_dump_json().encode()
