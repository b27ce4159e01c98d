"""A session with a cluster's own API, through its load balancer."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar

from activities.store.secrets import read_session_bundle
from activities.support.clients import Clients
from activities.support.waiting import Pending, wait_for
from wdrip import names
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.objects.fields import Json
from wdrip.errors import TemporaryError
from wdrip.models.cluster.record import ClusterRecord

_on_pods: ContextVar[Callable[[Sequence[Json]], None] | None] = ContextVar("on_pods", default=None)


@contextmanager
def report_pods(on_pods: Callable[[Sequence[Json]], None]) -> Iterator[None]:
    """Pass every list of pods to `on_pods`, from all sessions that are opened inside the block."""
    token = _on_pods.set(on_pods)
    try:
        yield
    finally:
        _on_pods.reset(token)


@contextmanager
def cluster_api(clients: Clients, record: ClusterRecord) -> Iterator[ClusterApi]:
    """Open a session with the cluster's API server, as its administrator."""
    with clients.cluster(
        names.api_server(record.endpoints.address), read_session_bundle(clients, record)
    ) as api:
        api.manages_pod_network = record.config.network.is_ours
        api.on_pods = _on_pods.get()
        yield api


def await_node(api: ClusterApi, name: str) -> None:
    """Wait until the Node of that name is Ready. Raises PermanentError at the deadline."""

    def ready() -> bool | Pending:
        try:
            node = api.node(name)
        except TemporaryError as error:
            # The load balancer may not have found the API server healthy yet.
            return Pending.after(error)
        if node is None:
            return Pending(seen="not registered yet")
        return node.is_ready or Pending(seen=node.not_ready or "no Ready condition yet")

    wait_for(f"node {name} to be Ready", ready, "check the machine's logs")
