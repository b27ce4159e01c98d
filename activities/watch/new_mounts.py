"""Noting what pods mount as they get their Node. A pod may be gone before a pass sees it."""

from datetime import datetime, timedelta
from posixpath import normpath

from wdrip.clients.kubernetes.objects.fields import get_list, get_map
from wdrip.clients.kubernetes.objects.pods import pod_state
from wdrip.clients.kubernetes.stream import NODE_POOLS, PENDING_PODS, Kind, WatchedObject, reject_malformed
from wdrip.models.reconcile.local_data import MAX_NEW_MOUNTS, Mount
from wdrip.planning.facts.local_data import note_pods

REPORT_EVERY = timedelta(seconds=30)
"""How often new claims alone cause a pass. Most are on network volumes, and some workloads make many."""

MAX_KNOWN = 10_000
"""How many mounts are remembered, so that each is reported only once."""


class NewMounts:
    """The claims and `hostPath` directories of starting pods, until the workflow has been told of them."""

    def __init__(self) -> None:
        self._disks: dict[str, list[str]] = {}
        """Where each pool mounts data disks. The pass sorts out the paths of other pools."""
        self._known = set[tuple[str, str, str]]()
        self._unreported: list[Mount] = []
        self._is_change = False
        self._reported: datetime | None = None

    def note(self, kind: Kind, watched: WatchedObject, *, is_event: bool) -> bool:
        """Note one object, and return True if it has new mounts. Raises StreamError if it is malformed.

        is_event: False for the objects of a list. They cause no pass, because every new watch lists them.
        """
        before = len(self._unreported)
        with reject_malformed():
            if kind is NODE_POOLS:
                disks = get_list(get_map(watched.item or {}, "spec", "infra"), "dataDisks")
                self._disks[watched.name] = [
                    normpath(one["mountPath"]) for one in disks if "mountPath" in one
                ]
            elif kind is PENDING_PODS and watched.item and get_map(watched.item, "spec").get("nodeName"):
                pod = pod_state(watched.item)
                paths = tuple(path for paths in self._disks.values() for path in paths)
                for volume in note_pods((), [pod], paths):
                    self._add(Mount(node=pod.node, volume=volume))
        is_new = len(self._unreported) > before
        self._is_change |= is_new and is_event
        return is_new

    def due(self, now: datetime) -> datetime | None:
        """Return when the new mounts count as a change; None if they never do."""
        if not self._is_change:
            return None
        if self._reported is None or any(mount.volume.is_directory for mount in self._unreported):
            return now
        return self._reported + REPORT_EVERY

    def pop(self, now: datetime) -> tuple[Mount, ...]:
        """Return the unreported mounts, which then count as reported."""
        mounts, self._unreported = tuple(self._unreported), []
        if self._is_change:
            self._is_change, self._reported = False, now
        return mounts

    def _add(self, mount: Mount) -> None:
        if len(self._known) >= MAX_KNOWN:
            self._known.clear()
        key = (mount.node, mount.volume.name, mount.volume.claim)
        if key not in self._known and len(self._unreported) < MAX_NEW_MOUNTS:
            self._known.add(key)
            self._unreported.append(mount)
