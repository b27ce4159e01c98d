"""Completes the user's hard eviction thresholds, because a kubelet that gets one drops all its defaults.

The kubelet's own `mergeDefaultEvictionSettings` is missing in 1.20, and does not apply to a flag.
Source: DefaultEvictionHard in pkg/kubelet of Kubernetes.
"""

from collections.abc import Mapping

from wdrip.models.base.version import minor

_FIELD, _FLAG = "evictionHard", "eviction-hard"

_DEFAULTS = {
    "memory.available": "100Mi",
    "nodefs.available": "10%",
    "nodefs.inodesFree": "5%",
    "imagefs.available": "15%",
}
_ADDED_DEFAULTS = {"imagefs.inodesFree": "5%"}
_ADDED_IN = (1, 30)


def complete_kubelet_fields(fields: Mapping[str, object], version: str) -> dict[str, object]:
    """Return a KubeletConfiguration whose `evictionHard`, if it has one, includes the other defaults."""
    return {**fields, _FIELD: _list_thresholds(fields, version)} if fields.get(_FIELD) else dict(fields)


def complete_kubelet_flags(
    flags: Mapping[str, str], fields: Mapping[str, object], version: str
) -> dict[str, str]:
    """Return a pool's flags whose `eviction-hard` includes the other thresholds of the cluster's `fields`."""
    entries = [entry.strip() for entry in flags.get(_FLAG, "").split(",") if entry.strip()]
    if not entries:
        return dict(flags)
    signals = {entry.partition("<")[0].strip() for entry in entries}
    thresholds = _list_thresholds(fields, version).items()
    entries += [f"{signal}<{quantity}" for signal, quantity in thresholds if signal not in signals]
    return {**flags, _FLAG: ",".join(entries)}


def _list_thresholds(fields: Mapping[str, object], version: str) -> dict[str, object]:
    own = fields.get(_FIELD)
    own = own if isinstance(own, dict) else {}
    if own and fields.get("mergeDefaultEvictionSettings") is False:
        return own
    return {**_DEFAULTS, **(_ADDED_DEFAULTS if minor(version) >= _ADDED_IN else {}), **own}
