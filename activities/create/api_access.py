"""Restricts who can reach a cluster's API server, and checks that this Temporal worker still can."""

import re
from collections.abc import Callable
from datetime import UTC, datetime, timedelta

from pydantic import BaseModel
from temporalio import activity

from activities.api.session import cluster_api
from activities.store.index import reject_former_owner
from activities.store.records import read_record
from activities.support.clients import ActivityGroup
from activities.support.load_balancer import CONFIRM_PAUSES, update_stack
from activities.support.waiting import Pending, deadline, pause, wait_for
from wdrip import names
from wdrip.clients import slb as reachability
from wdrip.clients.errors import EtcdCheckError, ForbiddenError
from wdrip.clients.slb import Reachability
from wdrip.errors import PermanentError, TemporaryError, UnreachableError, WdripError
from wdrip.infrastructure.template import stack_template
from wdrip.models.cluster.record import ClusterKey, ClusterRecord
from wdrip.models.config.api_endpoint import AllowedSources

CONNECTIONS = 3
"""How many connections in a row must succeed. The load balancer's nodes apply an allow-list one by one."""
PAUSE_SECONDS = 1.0
_DEADLINE_MARGIN = timedelta(seconds=12)
"""Stop retrying this long before the deadline, so that users get the remedy instead of a bare timeout."""

_LISTENER = re.compile(r"ApiListener|AclIds|AclType")
"""Matches ROS failures about the listener or its access control, which have no documented error code."""


class AllowListChange(BaseModel):
    """The input of `ChangeAllowList`."""

    record: ClusterRecord
    """The record with the current allow-list."""
    sources: AllowedSources
    """The new `apiEndpoint.allowedSources`; None allows all."""

    @property
    def changed_record(self) -> ClusterRecord:
        """The record with the new allow-list."""
        config = self.record.config
        endpoint = config.api_endpoint.model_copy(update={"allowed_sources": self.sources})
        return self.record.model_copy(update={"config": config.model_copy(update={"api_endpoint": endpoint})})


class ApiAccess(ActivityGroup):
    @activity.defn(no_thread_cancel_exception=True)
    def probe_private_endpoint(self, record: ClusterRecord) -> None:
        """Wait until the load balancer's private address is reachable. It needs no backend for that."""
        address = record.endpoints.private

        def find_problem() -> str:
            result = reachability.probe(address, names.API_PORT)
            # If the result is unknown, `check_api_access` decides once there is an API server.
            return "" if result in (Reachability.REACHED, Reachability.UNKNOWN) else result.value

        _await_access(record, f"the private endpoint {address}", find_problem)

    @activity.defn(no_thread_cancel_exception=True)
    def check_api_access(self, record: ClusterRecord) -> None:
        """Wait until new connections of this worker reach the API server through the load balancer."""

        def find_problem() -> str:
            for number in range(CONNECTIONS):
                pause(PAUSE_SECONDS if number else 0)
                if problem := self._connect(record):
                    return problem
            return ""

        _await_access(record, f"the API server at {record.endpoints.address}", find_problem)

    @activity.defn(no_thread_cancel_exception=True)
    def set_allow_list(self, record: ClusterRecord) -> None:
        """Apply the record's allow-list to the load balancer and verify it. The backends are unchanged."""
        reject_former_owner(self._clients.bucket(record.provider), record)
        info = activity.info()
        template = stack_template(record.config, changes_allow_list=True, first_zones=record.first_zones)
        attempt_id = f"allow-list/{info.workflow_run_id}/{info.activity_id}"
        ros = self._clients.ros(record.provider)
        try:
            stack = update_stack(ros, record, template, {}, attempt_id)
        except PermanentError as error:
            if not _LISTENER.search(str(error)):
                raise
            # ROS may be unable to add or remove an allow-list in place, so let it replace the listener.
            # That is safe now: the first update showed that the load balancer itself needs no replacement.
            stack = update_stack(ros, record, template, {}, f"{attempt_id}/replace", may_replace=True)
        try:
            self._verify_allow_list(record, stack.outputs["LoadBalancerId"])
        except (ForbiddenError, UnreachableError) as error:
            activity.logger.warning("the allow-list of %s was not verified: %s", record.name, error)

    def _verify_allow_list(self, record: ClusterRecord, balancer_id: str) -> None:
        """Raise PermanentError unless the load balancer itself reports the record's allow-list."""
        slb = self._clients.slb(record.provider)
        sources = record.config.api_endpoint.allowed_sources
        desired = None if sources is None else {str(record.config.iaas.vpccidr), *sources}
        for seconds in CONFIRM_PAUSES:
            pause(seconds)
            actual = slb.allowed_sources(balancer_id, names.API_PORT)
            if actual == desired:
                return
            if not (actual and desired and actual > desired):
                continue
            # The list has extra entries. Accept those that a user added in the console, e.g. for a worker
            # with a new address. Entries of the previous allow-list mean that the update is incomplete.
            extra = actual - desired
            if extra.isdisjoint(self._read_previous_sources(record)):
                others = ", ".join(sorted(extra))
                activity.logger.warning("the load balancer of %s also admits %s", record.name, others)
                return
        admitted = ", ".join(sorted(actual)) if actual else "every address"
        raise PermanentError(
            f"ROS reports success, but port {names.API_PORT} of {balancer_id} admits {admitted}",
            remedy="check the listener's access control in the CLB console",
        )

    def _read_previous_sources(self, record: ClusterRecord) -> set[str]:
        """Return the previous allow-list from the stored record, which is updated only after the change."""
        key = ClusterKey(name=record.name, uid=record.uid, provider=record.provider)
        try:
            return set(read_record(self._clients, key).config.api_endpoint.allowed_sources or ())
        except WdripError:
            # Restoring an allow-list must also work while the bucket is unreachable.
            return set()

    def _connect(self, record: ClusterRecord) -> str:
        """Open a new connection to the API server. Return the error, or an empty string if it works.

        The connection must be new, because an allow-list does not affect open connections.
        """
        try:
            with cluster_api(self._clients, record) as api:
                api.check_health()
        except EtcdCheckError:
            # The API server has answered.
            return ""
        except TemporaryError as error:
            return str(error)
        return ""


def _await_access(record: ClusterRecord, target: str, find_problem: Callable[[], str]) -> None:
    """Wait until `find_problem` returns no problem. Raises PermanentError shortly before the deadline."""
    remedy = _remedy(record)

    def is_reachable() -> bool | Pending:
        problem = find_problem()
        if problem and datetime.now(UTC) + _DEADLINE_MARGIN >= deadline():
            raise PermanentError(f"the Temporal worker cannot reach {target}: {problem}; {remedy}")
        return Pending(seen=problem) if problem else True

    wait_for(f"{target} to answer the Temporal worker", is_reachable, remedy)


def _remedy(record: ClusterRecord) -> str:
    """Return advice for a Temporal worker that cannot reach the cluster's API server."""
    endpoint = record.config.api_endpoint
    remedies = []
    if not endpoint.public:
        remedies.append(
            f"apiEndpoint.public is false, so run every Temporal worker in {record.vpc_id} or in a network "
            "that is connected to it"
        )
    if endpoint.allowed_sources is not None:
        remedies.append(
            "add the address from which each Temporal worker connects to apiEndpoint.allowedSources"
        )
    return ", and ".join(remedies) or "check the worker's network and the masters"
