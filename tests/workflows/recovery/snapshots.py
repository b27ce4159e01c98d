"""Captures the simulated world around a recovery's stages."""

from copy import deepcopy

from tests.world.world import World

AFTER_THE_SWITCH = ("bind_addons", "restart_worker_services", "await_workers", "resume_backups")


def snapshot(world: World) -> dict[str, object]:
    """Return everything that a rollback must leave as it was."""
    return deepcopy(
        {
            "machines": world.machines,
            "hosts": {key: (host.record, host.status) for key, host in world.cluster.hosts.items()},
            "fenced": world.cluster.fenced,
            "secrets": world.secrets,
            "identity": world.identity,
            "backends": world.cluster.backends,
            "schedules": world.schedules,
            "broken rules": world.cluster.broken_rules,
        }
    )
