"""Migrates a cluster's record: its entry in the index, and its copy in each backup."""

from collections.abc import Callable
from typing import Any

_CONFIG_HOLDERS = ("change", "origin", "previous", "stages", "template", "way_back", "old", "new")
"""The keys that lead to the other configurations of a record."""


def migrate_record(stored: Any) -> Any:
    """Return the record in today's shape. Those of wdrip 0.6.0 and earlier have no `format`."""
    return _migrate_configs(stored) if isinstance(stored, dict) and "format" not in stored else stored


def _migrate_configs(part: Any) -> Any:
    if isinstance(part, list):
        return [_migrate_configs(item) for item in part]
    if not isinstance(part, dict):
        return part
    part = part | {key: _migrate_configs(part[key]) for key in _CONFIG_HOLDERS if key in part}
    return _update(part, "config", _migrate_config)


def _migrate_config(config: dict[str, Any]) -> dict[str, Any]:
    # `networkPolicy` was stored as false unless the user had turned it on. False now means a choice.
    off = ("networkPolicy", False)
    config = _update(config, "addons", lambda addons: dict(item for item in addons.items() if item != off))
    # A tier that the user had not set was stored as 0, and gets today's default.
    unset = [("hourly", 0), ("daily", 0)]
    return _update(
        config, "backup.tiers", lambda tiers: dict(tier for tier in tiers.items() if tier not in unset)
    )


def _update(document: dict[str, Any], path: str, change: Callable[[dict[str, Any]], Any]) -> dict[str, Any]:
    """Return a copy with the mapping at a dotted path changed. Validation reports one that is damaged."""
    key, _, rest = path.partition(".")
    if not isinstance(section := document.get(key), dict):
        return document
    return document | {key: _update(section, rest, change) if rest else change(section)}
