"""The rule that the notification of a stall names a cause, and a remedy that fits it."""

import re

from wdrip.models.events.event import Event

_CAUSES_BY_REMEDY = {
    "allow other instance types": r"launch|stock|sold out|GrowPools|Launch|needs a machine|has no machine",
    "PodDisruptionBudget": r"PodDisruptionBudget|ShrinkPool|drain",
}


def find_mistake(event: Event) -> str:
    """Return what is wrong with the text of a stall's notification; empty if nothing is."""
    cause, remedy = (
        event.message.rpartition("has stalled:")[2].strip(),
        event.detail.partition(";")[2].strip(),
    )
    if not cause or not remedy:
        return "names no cause or no remedy"
    pool = re.search(r"(?:describe nodepool|in NodePool) ([\w-]+)", remedy)
    if pool and f"nodepool/{pool[1]} " not in event.message:
        return "advises on another pool"
    fits = (re.search(causes, cause) for words, causes in _CAUSES_BY_REMEDY.items() if words in remedy)
    return "" if all(fits) else "has the remedy of another cause"
