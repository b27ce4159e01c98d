"""Migrates the state of a cluster's workflow. For the state of 0.2.0, see `starters.client.migrate`."""

from typing import Any

from wdrip.models.base.stored import STORAGE_FORMAT
from wdrip.models.cluster.operation import Operation
from wdrip.models.events.event import Event
from wdrip.models.migrations.memory import migrate_attempts, migrate_memory


def migrate_state(stored: Any) -> Any:
    # Every release from 0.3.0 to 0.6.0 wrote format 2.
    if not isinstance(stored, dict) or stored.get("format") != 2:
        return stored
    reconcile = {**stored.get("reconcile", {})}
    reconcile["seed"] = migrate_memory(reconcile.get("seed"))
    for name in ("attempts", "unreported"):
        reconcile[name] = migrate_attempts(reconcile.get(name, []))
    state = {**stored, "format": STORAGE_FORMAT, "reconcile": reconcile}
    if not state.get("events", {}).get("count"):
        # 0.3.0 kept the operations only in the workflow. Queue them for the history in the bucket.
        events = [Event.of_operation(Operation(**done)) for done in reconcile.get("operations", ())]
        state["events"] = {**state.get("events", {}), "unstored": events, "count": len(events)}
    if "record" in (sizes := state.get("unwritten") or {}):
        # 0.3.0 had the cluster's record instead of its key.
        key = {name: sizes["record"][name] for name in ("name", "uid", "provider")}
        rest = {name: value for name, value in sizes.items() if name != "record"}
        state["unwritten"] = {"cluster": key | {"epoch": sizes["record"].get("epoch", 1)}, **rest}
    return state
