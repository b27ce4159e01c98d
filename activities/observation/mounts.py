"""Noting what pods mount on each Node. Once a pod is gone, nothing else shows where its hostPath has data.

Every list of pods that an observation makes is noted here, whatever it was made for. In addition, a survey
lists the names of all pods, and reads the pods of the Nodes on which these names have changed.
"""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from hashlib import sha256
from itertools import chain
from time import monotonic

from activities.api.session import cluster_api
from activities.machine.local_data import locate_volumes
from activities.support.clients import Clients
from wdrip.clients.kubernetes.api import REACH_SECONDS, ClusterApi
from wdrip.clients.kubernetes.objects.fields import Json, get_list, get_map
from wdrip.clients.kubernetes.objects.pods import find_host_paths, pod_state
from wdrip.clients.kubernetes.stream import reject_malformed
from wdrip.errors import WdripError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import ApiRead, NodeState, Observed
from wdrip.models.observation.workload import PodState
from wdrip.models.reconcile.local_data import LocalVolume
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.survey import Survey
from wdrip.planning.facts.local_data import find_data_disks, note_pods
from wdrip.planning.facts.topology import instance_of
from wdrip.planning.workloads.host_paths import may_have_data
from wdrip.planning.workloads.volumes import VolumeLocations

MAX_SURVEYED = 50
MAX_SECONDS = 3
"""The limits for reading pods Node by Node. The next survey continues with the remaining Nodes."""

SURVEY_EVERY = timedelta(minutes=4)
"""For a cluster with more than MAX_SURVEYED Nodes. A smaller one is surveyed in every pass."""

LOCATE_EVERY = timedelta(hours=1)
"""How often the PersistentVolumes are read although no pod has a new claim, to notice the deleted ones."""


class Mounts:
    """The local data of each Node: what is remembered, and what the pods of one observation add to that."""

    def __init__(self, memory: Memory) -> None:
        self._remembered = memory.local_data
        self._disks = find_data_disks(memory)
        self._seen: dict[str, dict[str, PodState]] = {}
        """The pods that have claims or write to the host, by Node and name."""

    @property
    def nodes(self) -> Iterable[str]:
        """The Nodes on which such pods were seen."""
        return self._seen.keys()

    def note_listed(self, pods: Iterable[Json]) -> None:
        self.note_cached(map(pod_state, filter(self._may_store_data, pods)))

    def note_cached(self, pods: Iterable[PodState]) -> None:
        """Note the pods that come from a watch, and not from a list."""
        for pod in pods:
            if pod.node and (pod.claims or pod.disposable_paths or self._has_data(pod.node, pod.host_paths)):
                self._seen.setdefault(pod.node, {})[pod.full_name] = pod

    def recall(self, node: str) -> tuple[LocalVolume, ...]:
        """Return what pods were seen to mount on the Node, now or earlier. See `note_pods`."""
        pods = list(self._seen.get(node, {}).values())
        return note_pods(self._remembered.get(node, ()), pods, self._disks.get(instance_of(node), ()))

    def _may_store_data(self, pod: Json) -> bool:
        """A quick test that spares the conversion of most pods."""
        spec = get_map(pod, "spec")
        has_claim = any("persistentVolumeClaim" in volume for volume in get_list(spec, "volumes"))
        return has_claim or self._has_data(spec.get("nodeName") or "", chain(*find_host_paths(pod)))

    def _has_data(self, node: str, paths: Iterable[str]) -> bool:
        return any(may_have_data(path, self._disks.get(instance_of(node), ())) for path in paths)


def with_mounts(
    clients: Clients, record: ClusterRecord, memory: Memory, observed: Observed, mounts: Mounts
) -> Observed:
    """Return the observation with its `mounts` and `survey`. Call it after the last read of pods."""
    observation, survey = observed.observation, memory.survey
    nodes = observation.nodes or ()
    if observed.workload is not None:
        # The autoscaler has read all pods.
        surveyed = {node.name for node in nodes}
    else:
        # More lists would only delay a pass in which others have failed.
        if nodes and not observation.unreadable and _is_due(survey.listed, SURVEY_EVERY, observation.at):
            survey = _survey(clients, record, survey, observed, mounts)
        surveyed = set(survey.digests)
    found = {node: mounts.recall(node) for node in {*mounts.nodes, *(surveyed - memory.local_data.keys())}}
    has_new_claims = any(not one.name for volumes in (memory.local_data | found).values() for one in volumes)
    is_due = bool(nodes) and _is_due(survey.located, LOCATE_EVERY, observation.at)
    if (has_new_claims or is_due) and (locations := _locate(clients, record, observed)) is not None:
        names = {*found, *memory.local_data}
        found = {node: locations.find_data(node, (), mounts.recall(node)).volumes for node in names}
        # Whether the volumes of a missing Node were lost with it is decided when its machine is examined.
        for node in names.difference(node.name for node in nodes):
            found[node] = found[node] or tuple(one for one in memory.local_data.get(node, ()) if one.name)
        survey = survey.model_copy(update={"located": observation.at}) if is_due else survey
    changed = {node: found[node] for node in sorted(found) if found[node] != memory.local_data.get(node)}
    update = {"mounts": changed, "survey": survey}
    return observed.model_copy(update={"observation": observation.model_copy(update=update)})


def _is_due(last: datetime | None, interval: timedelta, at: datetime) -> bool:
    return last is None or not last <= at < last + interval


def _survey(
    clients: Clients, record: ClusterRecord, before: Survey, observed: Observed, mounts: Mounts
) -> Survey:
    """Note the pods of the Nodes whose pods have changed. After a failed read, the next survey continues."""
    nodes = observed.observation.nodes or ()
    names = {node.name for node in nodes}
    digests = {name: digest for name, digest in before.digests.items() if name in names}
    with suppress(WdripError), cluster_api(clients, record) as api, reject_malformed():
        # A list that hangs must not use up the time of the pass.
        api.request_seconds = REACH_SECONDS
        changed = _find_changed(api, nodes, digests)
        if len(changed) > MAX_SURVEYED and _note_all_pods(api, mounts):
            digests |= dict(changed)
            changed = []
        deadline = monotonic() + MAX_SECONDS
        for name, digest in changed[:MAX_SURVEYED]:
            mounts.note_listed(api.list_pods(name, cached=True))
            digests.pop(name, None)
            digests[name] = digest
            if monotonic() > deadline:
                break
    listed = observed.observation.at if len(nodes) > MAX_SURVEYED else None
    return before.model_copy(update={"digests": digests, "listed": listed})


def _note_all_pods(api: ClusterApi, mounts: Mounts) -> bool:
    """Note all pods with one list, because Node by Node it would take many surveys. False if that fails."""
    try:
        mounts.note_listed(api.list_pods())
    except WdripError:
        return False
    return True


def _find_changed(
    api: ClusterApi, nodes: Sequence[NodeState], digests: Mapping[str, str]
) -> list[tuple[str, str]]:
    """Return the name and the new digest of each Node whose pods have changed.

    Cordoned Nodes come first, because their pods are about to be evicted. The others follow in the order in
    which they were last read.
    """
    pods = api.list_pod_names()
    rank = {name: index for index, name in enumerate(digests)}
    ordered = sorted(nodes, key=lambda node: (not node.unschedulable, rank.get(node.name, -1), node.name))
    current = ((node.name, _digest(pods.get(node.name, ()))) for node in ordered)
    return [(name, digest) for name, digest in current if digest != digests.get(name)]


def _digest(pods: Iterable[str]) -> str:
    return sha256("\n".join(sorted(pods)).encode()).hexdigest()[:8]


def _locate(clients: Clients, record: ClusterRecord, observed: Observed) -> VolumeLocations | None:
    """Return where the local PersistentVolumes are; None if they cannot be read."""
    observation, workload = observed.observation, observed.workload
    if workload is not None and workload.volumes:
        local = [volume for volume in workload.volumes if volume.storage != "network"]
        return VolumeLocations(workload.nodes, local)
    if observation.nodes is None or ApiRead.VOLUMES.value in observation.unreadable:
        return None
    try:
        with cluster_api(clients, record) as api:
            # A list that hangs must not use up the time of the pass.
            api.request_seconds = 2 * REACH_SECONDS
            return locate_volumes(api) or VolumeLocations((), ())
    except WdripError:
        return None
