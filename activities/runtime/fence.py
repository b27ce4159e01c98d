"""Stops the activities of a cluster's workflow that is behind the bucket.

If Temporal's database is restored from an earlier moment, the workflow and its children continue from there:
they run steps that have ended since, or roll them back. So before each of their activities, the fence
compares the revision in its input with the bucket's. `workflows.cluster.catch_up` has the workflow's side.
"""

import asyncio
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import replace
from datetime import timedelta
from functools import partial
from inspect import iscoroutinefunction
from typing import Any, Protocol

from temporalio import activity
from temporalio.client import Client
from temporalio.service import RPCError, RPCStatusCode
from temporalio.worker import ActivityInboundInterceptor, ExecuteActivityInput, Interceptor

from activities.runtime.interceptor import find_cluster
from activities.store.records import read_ahead, require_owner
from activities.support.clients import Clients
from wdrip import names
from wdrip.errors import BehindError
from wdrip.models.cluster.record import ClusterKey, ClusterRecord, NewerRecord
from wdrip.planning.ownership import has_address, is_installation, may_be_newer
from wdrip.store.ended import has_ended
from wdrip.store.owners import find_owner

FENCED_WORKFLOWS = ("Cluster", "CreateInfrastructure", "BootstrapFirstMaster", "ChangeAllowList", "Recover")
"""The workflows that act on their own copy of the record. All others read it from the bucket."""

_UNFENCED = ("take_cluster", "unschedule_backups")
"""With these a workflow catches up, or gives the cluster up."""
_LAST_REMOVAL = "remove_record"
_RPC_TIMEOUT = timedelta(seconds=10)


class Entries(Protocol):
    """What the fence reads from the bucket; tests simulate it. Every method may raise WdripError."""

    def read(self, cluster: ClusterKey) -> AbstractContextManager[ClusterRecord | None]:
        """Provide the cluster's record, or None if the index has none that this version can read."""

    def was_deleted(self, cluster: ClusterKey) -> bool: ...

    def is_owned_here(self, record: ClusterRecord) -> bool:
        """True if a workflow of this installation began the record's epoch."""


class BucketEntries:
    """The real `Entries`. While the bucket is unreachable, the record comes from this process's cache."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    def read(self, cluster: ClusterKey) -> AbstractContextManager[ClusterRecord | None]:
        return read_ahead(self._clients, cluster)

    def was_deleted(self, cluster: ClusterKey) -> bool:
        return has_ended(self._clients.bucket(cluster.provider), cluster.uid)

    def is_owned_here(self, record: ClusterRecord) -> bool:
        owner, here = (
            find_owner(self._clients.bucket(record.provider), record.uid),
            self._clients.installation(),
        )
        if owner is None or owner.epoch != record.epoch:
            return False
        return has_address(owner, here) and is_installation(owner, here)


class Fence(Interceptor):
    """Fails an activity with BehindError or TakenOverError before it has done anything.

    Asynchronous activities are not fenced: they only watch, report and manage Temporal's own schedules.
    """

    def __init__(self, client: Client, entries: Entries) -> None:
        self._client = client
        self._entries = entries

    def intercept_activity(self, next: ActivityInboundInterceptor) -> ActivityInboundInterceptor:  # noqa: A002
        return _Inbound(next, self._client, self._entries)


class _Inbound(ActivityInboundInterceptor):
    def __init__(self, next: ActivityInboundInterceptor, client: Client, entries: Entries) -> None:  # noqa: A002
        super().__init__(next)
        self._client = client
        self._entries = entries
        self._loop = asyncio.get_running_loop()

    async def execute_activity(self, input: ExecuteActivityInput) -> Any:  # noqa: A002
        info, cluster = activity.info(), find_cluster(input.args)
        is_fenced = info.workflow_type in FENCED_WORKFLOWS and info.activity_type not in _UNFENCED
        if cluster is None or not is_fenced or iscoroutinefunction(input.fn):
            return await super().execute_activity(input)
        # The check runs in the activity's own thread, so that a slow bucket delays no other activity.
        return await super().execute_activity(replace(input, fn=partial(self._run, cluster, input.fn)))

    def _run(self, cluster: ClusterKey, method: Callable[..., Any], *arguments: Any) -> Any:
        with self._entries.read(cluster) as stored:
            if stored is None:
                self._reject_if_deleted(cluster)
            else:
                self._reject_if_behind(cluster, stored)
            return method(*arguments)

    def _reject_if_deleted(self, cluster: ClusterKey) -> None:
        # The activity that writes the mark must be able to run again if its reply is lost.
        if activity.info().activity_type != _LAST_REMOVAL and self._entries.was_deleted(cluster):
            self._tell_workflow(NewerRecord(known=cluster, stored=None))
            raise BehindError(f"cluster {cluster.name} has been deleted")

    def _reject_if_behind(self, cluster: ClusterKey, stored: ClusterRecord) -> None:
        if stored.epoch > cluster.epoch:
            if self._entries.is_owned_here(stored):
                self._tell_workflow(NewerRecord(known=cluster, stored=stored.without_workers))
            require_owner(stored.epoch, cluster)
        if not may_be_newer(stored, cluster):
            return
        # Usually the workflow has written the record itself, after it had scheduled this activity.
        newer = NewerRecord(known=cluster, stored=stored.without_workers)
        handle = self._client.get_workflow_handle(names.cluster_workflow_id(cluster.name))
        query = handle.query("knows", newer, result_type=bool, rpc_timeout=_RPC_TIMEOUT)
        if not asyncio.run_coroutine_threadsafe(query, self._loop).result():
            self._tell_workflow(newer)
            raise BehindError(f"the bucket has a newer record of {cluster.name} than its workflow")

    def _tell_workflow(self, newer: NewerRecord) -> None:
        """Signal the workflow, so that it learns the cause before it handles the activity's failure."""
        handle = self._client.get_workflow_handle(names.cluster_workflow_id(newer.known.name))
        signal = handle.signal("fell_behind", newer, rpc_timeout=_RPC_TIMEOUT)
        try:
            asyncio.run_coroutine_threadsafe(signal, self._loop).result()
        except RPCError as error:
            # A child can outlive the cluster's workflow.
            if error.status is not RPCStatusCode.NOT_FOUND:
                raise
