"""Writes one planned object to the cluster. Every call is idempotent."""

import time
from collections.abc import Callable
from functools import partial
from typing import TypeVar
from urllib.parse import quote

from temporalio import activity

from activities.objects.live import LiveObjects
from activities.support.waiting import pause
from wdrip.clients.kubernetes.any_objects import RejectedError
from wdrip.errors import UnreachableError, WdripError
from wdrip.models.base.refusal import find_refusal
from wdrip.models.objects.reports import Action, ListedObject, Outcome, RestoredObject
from wdrip.models.objects.steps import FIELD_MANAGER, Binding, RestoreStep
from wdrip.planning.objects import kinds
from wdrip.planning.objects.comparison import digest
from wdrip.planning.objects.content import (
    build_replacement,
    clean,
    hide_values,
    plan_detachment,
    plan_owner_patch,
)
from wdrip.planning.objects.kinds import Json
from wdrip.planning.objects.plan import TERMINATING
from wdrip.planning.objects.rules.cluster import is_plain_default_account
from wdrip.planning.objects.services import describe_given_up, find_rejected, give_up
from wdrip.planning.objects.volumes import Volume, describe_unavailable, reserve

SETTLE_SECONDS = 10.0
"""How long controllers and the other API servers get to notice a new namespace or CRD."""

CONTROLLER_SECONDS = 60.0
"""How long a write waits for a controller that must act first. This is longer than a leader election."""

_PAUSE_SECONDS = 0.3
_TRANSIENT_TRIES = 3

Result = TypeVar("Result")


class _NotRestoredError(Exception):
    def __init__(self, outcome: Outcome, message: str) -> None:
        super().__init__(message)
        self.outcome = outcome


class ObjectWriter:
    """Writes a batch of objects. Raises TemporaryError only if the API server is down."""

    def __init__(self, cluster: LiveObjects) -> None:
        self._cluster, self._api = cluster, cluster.api
        # The batch shares one deadline, so that objects with the same error do not each wait for it.
        self._settle_deadline = time.monotonic() + SETTLE_SECONDS
        self._controller_timeout = CONTROLLER_SECONDS

    def restore(self, step: RestoreStep) -> RestoredObject:
        """Write the object without its owners, which may not exist yet."""
        planned = step.planned
        if planned.action in (Action.SKIP, Action.REFUSE):
            outcome = Outcome.SKIPPED if planned.action is Action.SKIP else Outcome.REFUSED
            return _report(step, outcome, planned.message)
        write = self._overwrite if planned.action is Action.OVERWRITE else self._create
        try:
            live = self._retry(partial(write, step))
            if step.first_spec:
                self._retry(partial(self._complete_spec, step))
        except _NotRestoredError as error:
            return _report(step, error.outcome, str(error))
        if step.resource == kinds.CRDS:
            self._await_established(step)
        notes = ["overwritten"] if planned.action is Action.OVERWRITE else []
        notes += self._restore_status(step, live) or step.notes
        notes += describe_given_up(step.allocations, live)
        return _report(step, Outcome.RESTORED, "; ".join(notes))

    def link(self, step: RestoreStep, result: RestoredObject) -> RestoredObject:
        """Set a restored object's owners and field managers. Add any failure to the returned result."""
        if result.outcome is not Outcome.RESTORED or not (step.owners or step.managed_fields):
            return result
        try:
            notes = self._retry(partial(self._link, step))
        except _NotRestoredError as error:
            lacking = "owners" if step.owners else "field managers"
            notes = [f"without its {lacking}: {hide_values(step, str(error))}"]
        return result.model_copy(update={"message": "; ".join(filter(None, (result.message, *notes)))})

    def _create(self, step: RestoreStep) -> Json:
        """Create the object and return it. If an earlier attempt has created it, return the live object."""
        if step.is_stranded and (stranded := self._detach(step)):
            return stranded
        if step.binding and self._api.read(step.path) is None:
            self._reserve_volume(step, step.binding)
        if step.account:
            self._await_account(step)
        content = step.content | ({"spec": step.first_spec} if step.first_spec else {})
        try:
            return self._send(self._api.create, step, content)
        except RejectedError:
            # The server reports admission and allocation errors before AlreadyExists, so look for the object.
            live = self._api.read(step.path)
            if live is None:
                raise
        if kinds.is_terminating(live):
            raise _NotRestoredError(Outcome.REFUSED, TERMINATING)
        # Kubernetes creates the ServiceAccount `default` in every new namespace, so it is safe to overwrite.
        if is_plain_default_account(step.resource, live):
            return self._api.replace(step.path, build_replacement(step.resource, step.content, live))
        if not _is_restored(step, live):
            raise _NotRestoredError(Outcome.SKIPPED, "it was created after the plan was made")
        return live

    def _detach(self, step: RestoreStep) -> Json | None:
        """Remove the references to deleted owners, so that the garbage collector leaves the object alone.

        Return the object; None if the garbage collector has deleted it since the plan was made.
        """
        live = self._api.read(step.path)
        if live is None or kinds.is_terminating(live):
            return None
        patch = plan_detachment(step, live)
        return self._api.merge(step.path, patch) if patch else live

    def _await_account(self, step: RestoreStep) -> None:
        """Skip a token Secret if its ServiceAccount does not exist.

        For the ServiceAccount `default`, first wait for its controller to create it.
        """
        path = f"/api/v1/namespaces/{step.planned.namespace}/{kinds.ACCOUNTS}/{quote(step.account, safe='')}"
        account = self._await(path, bool) if step.account == "default" else self._api.read(path)
        if not account:
            raise _NotRestoredError(Outcome.SKIPPED, f"its ServiceAccount {step.account} does not exist")

    def _complete_spec(self, step: RestoreStep) -> None:
        """Write a StatefulSet's real spec, once its controller has observed the temporary `first_spec`.

        That spec has zero replicas. If the live object has more, an earlier attempt has already replaced it.
        """
        live = self._await(step.path, lambda item: item["spec"]["replicas"] or kinds.is_observed(item))
        if live is None:
            problem = (
                "it was created with 0 replicas and not scaled up, "
                "because its controller did not process it in time; restore it again"
            )
            raise _NotRestoredError(Outcome.REFUSED, problem)
        if not live["spec"]["replicas"]:
            self._api.replace(step.path, build_replacement(step.resource, step.content, live))

    def _await(self, path: str, is_done: Callable[[Json], bool]) -> Json | None:
        """Poll the object until `is_done`, and return it. Return None on timeout."""
        started = time.monotonic()
        while not ((live := self._api.read(path)) and is_done(live)):
            if time.monotonic() - started >= self._controller_timeout:
                # The controllers seem to be down, so the batch's other objects do not wait for them.
                self._controller_timeout = 0
                return None
            pause(_PAUSE_SECONDS / 3)
        return live

    def _restore_status(self, step: RestoreStep, created: Json) -> list[str]:
        """Write the status subresource. Return notes for the user if it was written late or not at all."""
        status_writers = _list_status_writers(created)
        is_already_restored = FIELD_MANAGER in status_writers
        if not step.status or is_already_restored:
            return []
        if (managers := kinds.managers_of(created)) and FIELD_MANAGER not in managers:
            return ["its status was not restored, because it was created after the plan was made"]
        if not status_writers and self._write_status_if_unchanged(step, created):
            return []
        # The object's operator may have seen it without its status. Write the status anyway, and warn.
        try:
            self._retry(partial(self._api.merge, f"{step.path}/status", {"status": step.status}))
        except _NotRestoredError as error:
            return [f"without its status: {error}"]
        return ["its operator may have acted before its status was restored; check the operator's log"]

    def _write_status_if_unchanged(self, step: RestoreStep, created: Json) -> bool:
        """Write the status only if the object still has its resourceVersion. Return False if rejected."""
        patch = {"status": step.status, "metadata": kinds.pick(created["metadata"], "resourceVersion")}
        try:
            self._api.merge(f"{step.path}/status", patch)
        except RejectedError:
            return False
        return True

    def _overwrite(self, step: RestoreStep) -> Json:
        """Replace the live object and return it, unless it has changed since the plan was made."""
        live = self._detach(step) if step.is_stranded else self._api.read(step.path)
        if live is None or kinds.is_terminating(live):
            raise _NotRestoredError(
                Outcome.REFUSED, "it was deleted after the plan was made; restore it again"
            )
        content, compared = step.content, live
        if step.is_autoscaled:
            # Keep the autoscaler's current replicas, and do not count them as a change since the plan.
            planned_replicas = content["spec"]["replicas"]
            content = kinds.with_replicas(content, live["spec"].get("replicas", planned_replicas))
            compared = kinds.with_replicas(live, planned_replicas)
        live_digest = digest(step.resource, clean(step.resource, compared))
        if live_digest == step.shown_digest:
            return self._send(self._api.replace, step, build_replacement(step.resource, content, live))
        # The object has changed since the plan. That is fine if it now equals the backup, or if an earlier
        # attempt of this activity wrote it (admission may then have modified the content).
        written_earlier = activity.info().attempt > 1 and _last_writer(live) == FIELD_MANAGER
        equals_backup = live_digest == digest(step.resource, step.content)
        if equals_backup or written_earlier:
            return live
        raise _NotRestoredError(Outcome.REFUSED, "it was changed after the plan was made; restore it again")

    def _send(self, write: Callable[[str, Json], Json], step: RestoreStep, content: Json) -> Json:
        """Write the object. Retry a Service without the cluster IPs and node ports that were rejected."""
        while True:
            try:
                return write(step.path, content)
            except RejectedError as error:
                is_service = step.resource == kinds.SERVICES
                rejected = find_rejected(content, error.fields, error.message) if is_service else []
                if not rejected:
                    raise
                content = give_up(content, rejected)

    def _reserve_volume(self, step: RestoreStep, binding: Binding) -> None:
        """Point the volume's claimRef at the new claim. The old claim's uid would prevent the binding."""
        claim = kinds.key_of(step.content)
        manifest = self._api.read(binding.path)
        if manifest is None:
            raise _NotRestoredError(
                Outcome.REFUSED, f"its volume {step.content['spec']['volumeName']} is missing"
            )
        volume = Volume.of(manifest)
        if problem := describe_unavailable(volume, binding.storage, binding.old_claim, claim):
            raise _NotRestoredError(Outcome.REFUSED, f"{problem}; this changed after the plan was made")
        is_reserved = not volume.was_bound and volume.claim == claim
        # Check again that the claim is missing: if it exists by now, the volume may already be bound to it.
        if not is_reserved and self._api.read(step.path) is None:
            self._api.merge(binding.path, reserve(manifest, claim))

    def _link(self, step: RestoreStep) -> list[str]:
        """Point a restored object's ownerReferences at its live owners. Return notes for the user."""
        live = self._api.read(step.path)
        if live is None:
            return ["it was deleted again after it was restored"]
        owners = [self._api.read(owner.path) if owner.path else None for owner in step.owners]
        patch, notes = plan_owner_patch(step, live, owners)
        if patch:
            self._api.merge(step.path, patch)
        return notes

    def _await_established(self, step: RestoreStep) -> None:
        """Wait for a CRD to be Established. A timeout is ignored, but its objects may then be rejected."""
        while time.monotonic() < self._settle_deadline:
            crd = self._cluster.try_read(partial(self._api.read, step.path))
            conditions = (crd.get("status") or {}).get("conditions") if isinstance(crd, dict) else ()
            if any((entry["type"], entry["status"]) == ("Established", "True") for entry in conditions or ()):
                return
            pause(_PAUSE_SECONDS / 3)

    def _retry(self, call: Callable[[], Result]) -> Result:
        """Retry a call after transient errors. Raises _NotRestoredError with the server's message."""
        tries = 0
        while True:
            tries += 1
            try:
                return call()
            except UnreachableError:
                raise
            except (RejectedError, WdripError) as error:
                # Treat any other error like an internal server error.
                rejected = error if isinstance(error, RejectedError) else RejectedError(500, "", str(error))
                if not self._should_retry(rejected, tries):
                    if rejected.status >= 500:
                        # This raises if the whole server is down, so that Temporal retries the activity.
                        self._cluster.check_health()
                    raise _NotRestoredError(Outcome.REFUSED, rejected.message) from None
            pause(_PAUSE_SECONDS * tries)

    def _should_retry(self, error: RejectedError, tries: int) -> bool:
        """True if the error is transient and tries remain, or if a missing dependency may still appear."""
        if _is_dependency_pending(error) and time.monotonic() < self._settle_deadline:
            return True
        is_transient = error.status >= 500 or error.status in (409, 429)
        # Errors from admission or RBAC are not retried, whatever their status code.
        return is_transient and tries < _TRANSIENT_TRIES and not find_refusal(error.message)


def _is_dependency_pending(error: RejectedError) -> bool:
    """True if the error is about a missing kind or ServiceAccount, which may have just been created."""
    is_unserved = error.status == 404 and not error.message.startswith("namespaces ")
    return not find_refusal(error.message) and (is_unserved or "looking up service account" in error.message)


def _is_restored(step: RestoreStep, live: Json) -> bool:
    """True if an earlier attempt wrote the live object, or if it equals the object in the backup."""
    if FIELD_MANAGER in kinds.managers_of(live):
        return True
    resource = step.resource
    return digest(resource, clean(resource, live)) == digest(resource, clean(resource, step.content))


def _list_status_writers(item: Json) -> set[str]:
    entries = item["metadata"].get("managedFields") or ()
    return {entry.get("manager") for entry in entries if entry.get("subresource") == "status"}


def _last_writer(item: Json) -> str:
    """Return the field manager that last wrote the object, ignoring subresources; empty if none."""
    entries = [entry for entry in item["metadata"].get("managedFields") or () if not entry.get("subresource")]
    _, manager = max(((entry.get("time", ""), entry.get("manager")) for entry in entries), default=("", ""))
    return str(manager)


def _report(step: RestoreStep, outcome: Outcome, message: str) -> RestoredObject:
    fields = step.planned.model_dump(include={*ListedObject.model_fields, "routine"})
    return RestoredObject(**fields | {"message": hide_values(step, message)}, outcome=outcome)
