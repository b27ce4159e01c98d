"""Installs the recorders on a cluster's masters, and renews their credential.

This work is part of other activities, and never makes them fail: snapshots do not depend on it, the next
backup tries again, and the age of the newest delta shows that recording has stopped.
"""

import hashlib
import secrets
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from functools import partial

from temporalio import activity

from activities.machine.run_command import query_machine
from activities.store.memory import read_memory
from activities.store.secrets import read_bundle
from activities.support.clients import Clients
from activities.support.parallel import run_parallel
from wdrip import names
from wdrip.clients.oss_forms import sign_upload_form
from wdrip.errors import WdripError
from wdrip.models.backup.deltas import MAX_DELTA_BYTES, deltas_folder
from wdrip.models.backup.recorder import CredentialFacts, RecorderState, recorder_key
from wdrip.models.base.stored import NotUnderstoodError, read_stored
from wdrip.models.cluster.record import ClusterRecord
from wdrip.nodes import recorder_operations as operations
from wdrip.nodes.launcher import NodeOperation
from wdrip.planning.backup.recorder import is_renewal_due
from wdrip.security.snapshot_cipher import encrypt_for_command

COMMAND_SECONDS = 10
"""How long to wait for a machine. It continues an operation that takes longer."""


class Recorders:
    """The recorders of one cluster. Without `backup.continuous`, no method sends a command."""

    def __init__(self, clients: Clients, record: ClusterRecord) -> None:
        self._clients, self._record = clients, record
        self._enabled = bool(record.config.backup.continuous)
        self._masters = {
            machine.instance_id for machine in record.machines if machine.role == names.ROLE_MASTER
        }
        self._delivered: CredentialFacts | None = None
        """The credential that `run_with_credential` has delivered, if any."""

    def run_with_credential(self, run: Callable[[NodeOperation], str], snapshot: NodeOperation) -> str:
        """Call `run` with the snapshot operation, and return its output.

        With continuous backup, the same command also carries a new upload credential to the recorders, which
        saves a separate command. If the credential cannot be prepared, the snapshot is taken without it.
        """
        credential, facts = "", None
        if self._enabled:
            with self._logging_failure():
                credential, facts = self._sign()
                credential = self._encrypt(credential)
                snapshot = operations.with_credential(snapshot, credential)
        output = run(snapshot)
        if operations.is_delivered(credential, output):
            self._delivered = facts
        return output

    def start(self, instance_id: str) -> None:
        """Ensure that all joined masters have the recorder service and a credential to upload deltas.

        instance_id: the master that has just taken a snapshot.
        """
        if not self._enabled:
            return
        with self._logging_failure(), self._updating_state() as state:
            if self._delivered:
                # The snapshot's command has already delivered a new credential.
                state.credential = self._delivered
            else:
                if instance_id not in state.installed:
                    # A new master may come from a recovery, which restores an old credential. Renew it.
                    state.credential = None
                self._renew_if_due(state, instance_id)
            masters = self._masters | {instance_id}
            # Forget the masters that no longer exist.
            state.installed = {
                master: digest for master, digest in state.installed.items() if master in masters
            }
            if state.installed and masters - state.installed.keys():
                # Another master records, so a joining master can wait: its join installs the service.
                masters -= self._find_joining()
            self._install(state, masters)

    def install(self, instance_id: str) -> None:
        """Install the service on a new master, so that it can take over before the next snapshot."""
        with self._logging_failure(), self._updating_state() as state:
            # A new system disk removes the service, but the master keeps its id. Forget the installation even
            # while recording is off, because it may be turned on later.
            state.installed.pop(instance_id, None)
            if self._enabled:
                self._install(state, [instance_id])

    def begin_history(self, instance_id: str, history: str) -> None:
        """Make the recorders continue the snapshot that this master has just taken, in a new history."""
        with self._logging_failure(), self._updating_state() as state:
            # A disk rollback may also have brought back an earlier version of the service.
            state.installed = {}
            self._run(instance_id, operations.begin_history(history))

    def renew(self) -> None:
        """Renew a credential that would not last until the next snapshot."""
        if not self._enabled:
            return
        with self._logging_failure(), self._updating_state() as state:
            if masters := sorted(self._masters & state.installed.keys()):
                # Choose at random, so that one broken master cannot block every renewal.
                self._renew_if_due(state, secrets.choice(masters))

    def _find_joining(self) -> set[str]:
        """Return the instance ids of the machines that a reconcile pass has seen, but never with a Node."""
        memory = read_memory(self._clients, self._record.key).memory
        return memory.select(lambda known: not known.joined)

    def _install(self, state: RecorderState, masters: Collection[str]) -> None:
        """Install the service on the masters that lack its current version, and note that in `state`."""
        operation = operations.install_recorder()
        missing = sorted(master for master in masters if state.installed.get(master) != operation.digest)
        outputs = run_parallel([partial(self._run, master, operation) for master in missing], len(missing))
        for instance_id, output in zip(missing, outputs, strict=True):
            if output is not None:
                state.installed[instance_id] = operation.digest

    def _renew_if_due(self, state: RecorderState, instance_id: str) -> None:
        credential, facts = self._sign()
        if is_renewal_due(state.credential, facts):
            credential = self._encrypt(credential)
            output = self._run(instance_id, operations.renew_recorder(credential))
            if operations.is_delivered(credential, output or ""):
                state.credential = facts

    def _sign(self) -> tuple[str, CredentialFacts]:
        """Return a new credential for uploading deltas, and the facts about it that are safe to store."""
        folder = deltas_folder(self._record.name, self._record.uid)
        form = sign_upload_form(self._clients.provider(self._record.provider), folder, MAX_DELTA_BYTES)
        signer = hashlib.sha256(form.access_key_id.encode()).hexdigest()[:16]
        facts = CredentialFacts(signer=signer, signed_at=form.signed_at, expires_at=form.expires_at)
        return operations.render_credential(form.url, form.fields, folder, form.expires_at), facts

    def _encrypt(self, credential: str) -> str:
        """Encrypt the credential for the masters, because it is valid for days and for many uploads."""
        return encrypt_for_command(credential, read_bundle(self._clients, self._record).backup_key)

    def _run(self, instance_id: str, operation: NodeOperation) -> str | None:
        """Return the operation's output, or None if it did not succeed in time."""
        ecs = self._clients.ecs(self._record.provider)
        result = query_machine(ecs, instance_id, operation, COMMAND_SECONDS)
        if result.output is None:
            reason = result.refused or "the command failed or timed out"
            activity.logger.warning("%s on %s: %s", operation.name, instance_id, reason)
        return result.output

    @contextmanager
    def _updating_state(self) -> Iterator[RecorderState]:
        """Yield the stored state, and store it again if the block has changed it."""
        bucket, key = self._clients.bucket(self._record.provider), recorder_key(self._record.name)
        state = RecorderState(cluster_uid=self._record.uid)
        # If the state is missing, unreadable or another cluster's, start with an empty one.
        with suppress(NotUnderstoodError):
            stored = read_stored(RecorderState, bucket.get(key) or b"", key)
            state = stored if stored.cluster_uid == state.cluster_uid else state
        before = state.model_dump_json()
        yield state
        if (after := state.model_dump_json()) != before:
            bucket.put(key, after.encode())

    @contextmanager
    def _logging_failure(self) -> Iterator[None]:
        try:
            yield
        except WdripError as error:
            activity.logger.warning("the recorders of %s were not updated: %s", self._record.name, error)
