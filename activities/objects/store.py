"""Stores the object lists of a restore or comparison in the bucket, and deletes expired lists."""

from datetime import timedelta

from temporalio import activity

from activities.support import clock
from activities.support.clients import Clients
from wdrip import names
from wdrip.errors import PermanentError
from wdrip.models.objects.requests import DiffRequest
from wdrip.store.ended import has_ended, mark_ended
from wdrip.store.keys.master_key import load_active_key
from wdrip.store.lists import StoredLists

LIST_LIFETIME = timedelta(days=1)
"""Longer than any run. Older lists are deleted by the cluster's next run, or with the cluster."""

OVERWRITTEN = "overwritten"
"""The name of the hold that marks a backup as taken just before a restore overwrote objects."""


def open_lists(clients: Clients, request: DiffRequest) -> StoredLists:
    bucket = clients.bucket(request.provider)
    return StoredLists(bucket, load_active_key(clients.provider(request.provider), bucket))


def run_prefix(request: DiffRequest, name: str) -> str:
    """Return the prefix of one of this workflow run's lists."""
    return f"{names.object_lists_prefix(request.cluster)}{activity.info().workflow_run_id}/{name}/"


def attempt_prefix(request: DiffRequest, name: str) -> str:
    """Return a list prefix for this activity attempt, so that an earlier attempt cannot change the list."""
    return f"{run_prefix(request, name)}{activity.info().attempt}/"


def mark_restore_ended(clients: Clients, request: DiffRequest) -> None:
    mark_ended(clients.bucket(request.provider), str(activity.info().workflow_run_id), clock.now())


def reject_ended_restore(clients: Clients, request: DiffRequest) -> None:
    """Raise PermanentError if this workflow run has ended before. It would write old objects once more."""
    if has_ended(clients.bucket(request.provider), str(activity.info().workflow_run_id)):
        raise PermanentError(
            "this restore has already ended, and is not repeated; "
            "Temporal's database was probably restored from a backup"
        )


def delete_expired_lists(clients: Clients, request: DiffRequest) -> None:
    bucket = clients.bucket(request.provider)
    for part in bucket.list(names.object_lists_prefix(request.cluster)):
        if part.modified < clock.now() - LIST_LIFETIME:
            bucket.delete(part.key)
