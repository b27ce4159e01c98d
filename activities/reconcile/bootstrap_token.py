"""Revokes the token of a cluster's file, which wdrip 0.6.0 made valid for a day at a create or recovery."""

from logging import getLogger
from math import inf
from time import monotonic

from activities.api.session import cluster_api
from activities.store.records import read_record
from activities.store.secrets import read_bundle
from activities.support.clients import Clients
from wdrip.clients.kubernetes.api import SYSTEM
from wdrip.clients.kubernetes.own_objects import OwnObjectsApi
from wdrip.errors import WdripError
from wdrip.models.cluster.record import ClusterKey

RETRY_SECONDS = 300

_log = getLogger(__name__)


class TokenRevocation:
    """Deletes each cluster's own bootstrap token once in this process. Tokens that users created stay."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients
        self._next_attempt: dict[str, float] = {}
        """By the cluster's uid."""

    def revoke_once(self, cluster: ClusterKey) -> None:
        """Delete the token unless that is done. A failure is logged, and a later call tries again."""
        if monotonic() < self._next_attempt.get(cluster.uid, -inf):
            return
        try:
            record = read_record(self._clients, cluster)
            with cluster_api(self._clients, record) as api:
                for keys in read_bundle(self._clients, record).trusted:
                    name = f"bootstrap-token-{keys.kubeadm_token.partition('.')[0]}"
                    metadata = {"namespace": SYSTEM, "name": name}
                    OwnObjectsApi.sharing(api).delete(
                        {"apiVersion": "v1", "kind": "Secret", "metadata": metadata}
                    )
        except WdripError as error:
            _log.warning("the bootstrap token of %s could not be revoked: %s", cluster.name, error)
            self._next_attempt[cluster.uid] = monotonic() + RETRY_SECONDS
        else:
            self._next_attempt[cluster.uid] = inf
