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
    document = _normalize(config, config.model_dump(mode="json", by_alias=True))
    return to_json(document, indent=2) if output == "json" else to_yaml(document).removesuffix("\n")


def _normalize(value: object, dumped: Any) -> Any:
    """Normalize `dumped`, the JSON form of `value`: order keys, use UTC, drop secrets and unset fields."""
    if isinstance(value, BaseModel) and isinstance(dumped, dict):
        fields = {
            field.alias or name: (getattr(value, name), field)
            for name, field in type(value).model_fields.items()
        }
        known = {
            key: _normalize(item, dumped[key])
            for key, (item, field) in fields.items()
            if key in dumped
            and not isinstance(item, SecretStr)
            and not (item is None and field.default is None)
        }
        return known | {key: dumped[key] for key in sorted(dumped.keys() - fields.keys())}
    if isinstance(value, Mapping) and isinstance(dumped, dict):
        return {key: _normalize(value.get(key), dumped[key]) for key in sorted(dumped)}
    if isinstance(value, list | tuple) and isinstance(dumped, list):
        return [_normalize(*pair) for pair in zip(value, dumped, strict=True)]
    if isinstance(value, datetime):
        return value.astimezone(UTC).isoformat().replace("+00:00", "Z")
    return dumped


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
