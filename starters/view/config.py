"""Shows a cluster's configuration: as a file that `wdrip create` accepts, and its maintenance windows."""

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Any
from zoneinfo import ZoneInfo

from pydantic import BaseModel, SecretStr

from starters.view.tables import table
from wdrip.models.base.files.editing import to_json, to_yaml
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.maintenance import MaintenanceWindow
from wdrip.planning.change.differences import with_value


def present_config(record: ClusterRecord) -> ClusterConfig:
    """Return the cluster's configuration, with the versions that run in place of the requested ones."""
    config, versions = record.config, record.actual or record.asked
    runtime, _, runtime_version = versions.runtime.partition(" ")
    for path, value in (
        ("kubernetes.version", versions.kubernetes.removeprefix("v")),
        ("etcd.version", versions.etcd),
        ("runtime.name", runtime),
        ("runtime.version", runtime_version),
    ):
        config = with_value(config, path, value)
    return config


def format_config(config: ClusterConfig, output: str = "yaml") -> str:
    """Return the configuration as `yaml` or `json`, with defaults, without secrets, in a fixed key order."""
    document = _normalize(config, config.dump_for_users())
    return to_json(document, indent=2) if output == "json" else to_yaml(document).removesuffix("\n")


def _normalize(value: object, dumped: Any) -> Any:
    """Normalize `dumped`, the JSON form of `value`: order keys, use UTC, drop secrets and unset fields."""
    if isinstance(value, BaseModel) and isinstance(dumped, dict):
        return _normalize_model(value, dumped)
    if isinstance(value, Mapping) and isinstance(dumped, dict):
        return {key: _normalize(value.get(key), dumped[key]) for key in sorted(dumped)}
    if isinstance(value, list | tuple) and isinstance(dumped, list):
        return [_normalize(*pair) for pair in zip(value, dumped, strict=True)]
    if isinstance(value, datetime):
        return value.astimezone(UTC).isoformat().replace("+00:00", "Z")
    return dumped


def _normalize_model(model: BaseModel, dumped: dict[str, Any]) -> dict[str, Any]:
    """Normalize a model's JSON form: its fields in their declared order, and then unknown keys, sorted."""
    normalized: dict[str, Any] = {}
    unknown_keys = set(dumped)
    for name, field in type(model).model_fields.items():
        key, value = field.alias or name, getattr(model, name)
        unknown_keys.discard(key)
        is_unset = value is None and field.default is None
        if key in dumped and not is_unset and not isinstance(value, SecretStr):
            normalized[key] = _normalize(value, dumped[key])
    return normalized | {key: dumped[key] for key in sorted(unknown_keys)}


def window_table(windows: Sequence[MaintenanceWindow]) -> str:
    """Return a row for each window. Times are in the window's own time zone."""
    now = datetime.now(UTC)
    rows = [
        (window.schedule, window.duration, window.time_zone, _describe_window_state(window, now))
        for window in windows
    ]
    return table(("SCHEDULE", "DURATION", "TIME-ZONE", "STATE"), rows)


def _describe_window_state(window: MaintenanceWindow, now: datetime) -> str:
    opens = window.opens(now)
    state, moment = ("opens", opens) if opens > now else ("open until", opens + window.length)
    return f"{state} {moment.astimezone(ZoneInfo(window.time_zone)):%a %Y-%m-%d %H:%M}"
