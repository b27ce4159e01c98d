"""Finds the token Secrets and the pods that depend on the credentials which a rotation retires."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta

from activities.api.session import cluster_api
from activities.store.secrets import read_session_bundle
from activities.support import clock
from activities.support.clients import Clients
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.objects.nodes import node_capacity
from wdrip.clients.kubernetes.objects.pods import pod_state
from wdrip.clients.kubernetes.objects.tokens import read_ca_before, token_key_id
from wdrip.clients.kubernetes.transport import Json
from wdrip.errors import WdripError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.workload import NodeCapacity
from wdrip.models.reconcile.dependents import Dependent, Dependents, NameList
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.rotation.dependents import must_read_objects
from wdrip.planning.workloads.scheduling import matches_node
from wdrip.security.public_facts import service_account_key_id

_PASS_LIMIT = timedelta(seconds=10)
"""For each list. Healing waits for the end of the pass."""


def observe_dependents(
    clients: Clients, record: ClusterRecord, memory: Memory, at: datetime
) -> Dependents | None:
    """List the token Secrets and the pods if that is due, else return None."""
    rotation = record.rotation
    if rotation is None or not must_read_objects(rotation, memory.dependents, at):
        return None
    search = DependentSearch(clients, record, _PASS_LIMIT)
    lists: dict[str, NameList] = {
        Dependent.TOKEN_SECRETS: search.token_secrets(rotation.old),
        Dependent.PODS: search.pods(rotation.published or at),
    }
    return Dependents(serial=rotation.trust.serial, lists=lists, read=at, pages=search.pages)


@dataclass
class DependentSearch:
    """Reads one page of objects at a time, and keeps only names. An error is returned, not raised."""

    clients: Clients
    record: ClusterRecord
    limit: timedelta
    """After this time, no further page of a list is requested."""
    pages: int = 0
    """How many pages were read."""

    def token_secrets(self, generation: int) -> NameList:
        """List the Secrets with a token that the key of this generation has signed."""
        try:
            trusted = read_session_bundle(self.clients, self.record).trusted
        except WdripError as error:
            return NameList(error=str(error))
        ids = {keys.generation: service_account_key_id(keys) for keys in trusted}

        def is_signed(secret: Json) -> bool:
            key_id = token_key_id(secret)
            # When an interrupted request is repeated, the key may be gone already.
            return key_id == ids[generation] if generation in ids else key_id not in ("", *ids.values())

        return self._find(lambda api: api.token_secret_pages(), is_signed)

    def pods(self, published: datetime) -> NameList:
        """List the pods that have read their CA before the new one was published."""
        return self._find(lambda api: api.pod_pages(), lambda pod: read_ca_before(pod, published))

    def mismatched_pods(self) -> NameList:
        """List the pods on Ready Nodes that a kubelet would reject when it admits them again."""
        nodes: dict[str, NodeCapacity] = {}

        def read(api: ClusterApi) -> Iterator[Json]:
            capacities = (node_capacity(node, "") for node in api.list_node_summaries())
            nodes.update({node.name: node for node in capacities if node.ready})
            return api.pod_pages()

        def is_mismatched(pod: Json) -> bool:
            node = nodes.get(pod["spec"].get("nodeName", ""))
            is_staying = not pod["metadata"].get("deletionTimestamp")
            return node is not None and is_staying and not matches_node(pod_state(pod), node)

        return self._find(read, is_mismatched)

    def _find(
        self, read: Callable[[ClusterApi], Iterator[Json]], matches: Callable[[Json], bool]
    ) -> NameList:
        found, deadline = list[str](), clock.now() + self.limit
        try:
            with cluster_api(self.clients, self.record) as api:
                for page in read(api):
                    self.pages += 1
                    matching = (item["metadata"] for item in page["items"] or () if matches(item))
                    found += [f"{metadata['namespace']}/{metadata['name']}" for metadata in matching]
                    if page.get("metadata", {}).get("continue") and clock.now() >= deadline:
                        return NameList.of(found, f"the list did not end in {self.limit.total_seconds():g} s")
        except WdripError as error:
            return NameList.of(found, str(error))
        except (ValueError, TypeError, LookupError, AttributeError):
            # The exception could quote a Secret.
            return NameList.of(found, "cannot parse the API server's response")
        return NameList.of(found)
