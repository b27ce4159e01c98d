"""Collects the files for `wdrip diagnose`. If one source fails, the others are still collected."""

import json
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from typing import TypeVar

from pydantic_core import to_jsonable_python

from activities.machine.lookup import list_instances
from starters.client.last_seen import read_memory
from starters.client.logs import MachineLogs, choose_machines, list_logs, read_machine_logs
from starters.runtime.logging import log_verbose
from wdrip import names
from wdrip.clients.ecs import EcsClient, Instance
from wdrip.clients.oss import Bucket
from wdrip.clients.ros import RosClient
from wdrip.errors import InvalidInput, PermanentError, WdripError
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.base.log_reference import log_id
from wdrip.models.base.stored import read_stored
from wdrip.models.base.text import abbreviate_list
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.provider import Provider
from wdrip.models.reconcile.memory import Memory
from wdrip.nodes.node_setup import is_setup_log
from wdrip.security.redaction import redact, redact_document
from wdrip.store.backups import BackupStore
from wdrip.store.history import read_history

MAX_EVENTS = 5000
MAX_STORED_LOGS = 50
"""The archive includes only the latest events and logs."""
_PARALLEL_MACHINES = 8

_Result = TypeVar("_Result")


@dataclass
class Diagnosis:
    """The files of the archive. Every method that adds content redacts secrets."""

    files: dict[str, str] = field(default_factory=dict)
    missing: list[str] = field(default_factory=list)
    """What the archive lacks, and why."""

    def add_text(self, path: str, text: str) -> None:
        self.files[path] = redact(text)

    def add_document(self, path: str, document: object) -> None:
        plain = redact_document(to_jsonable_python(document, by_alias=True))
        self.files[path] = json.dumps(plain, indent=2, ensure_ascii=False) + "\n"

    def add_missing(self, what: str, why: object) -> None:
        self.missing.append(redact(f"{what}: {why}"))

    def attempt(self, what: str, read: Callable[[], _Result]) -> _Result | None:
        """Return what `read` returns; if it fails, note that `what` is missing and return None."""
        log_verbose(f"reading {what}")
        try:
            return read()
        except WdripError as error:
            self.add_missing(what, error)
            return None

    def read_document(self, path: str, read: Callable[[], _Result]) -> _Result | None:
        """Like `attempt`, and add the result as the file `path`."""
        if (document := self.attempt(path, read)) is not None:
            self.add_document(path, document)
        return document


def gather(provider: Provider, bucket: Bucket, record: ClusterRecord, wanted: Sequence[str]) -> Diagnosis:
    """Read the bucket, the stack and the machines.

    wanted: the instance ids or Node names of the machines whose logs are read; if empty, see
    `choose_machines`. Raises InvalidInput if the cluster has no such machine.
    """
    diagnosis, ecs, ros = Diagnosis(), EcsClient(provider), RosClient(provider)
    diagnosis.add_document("cluster.json", record)
    machines = diagnosis.read_document("machines.json", partial(list_instances, ecs, record))
    named = _find_named(machines, wanted, record.name) if machines is not None else []
    stored = diagnosis.read_document("observation.json", partial(read_memory, bucket, record))
    diagnosis.read_document("objects.json", partial(_read_objects, bucket, record))
    diagnosis.read_document("backups.json", BackupStore(bucket, record.name).index)
    diagnosis.read_document("history.json", partial(_read_events, bucket, record))
    diagnosis.attempt("logs/", partial(_add_stored_logs, diagnosis, bucket, record.name))
    diagnosis.attempt("stack/", partial(_add_stack, diagnosis, ros, record))
    chosen = named or choose_machines(machines or (), stored.memory if stored else Memory())
    _add_machine_logs(diagnosis, ecs, chosen)
    others = [machine.instance_id for machine in machines or () if machine not in chosen]
    if others and not wanted:
        diagnosis.add_missing(f"the logs of {abbreviate_list(others)}", "name machines with --machine")
    return diagnosis


def _find_named(machines: Sequence[Instance], requested: Sequence[str], cluster: str) -> list[Instance]:
    """Return the machines with these instance IDs or Node names. Raises InvalidInput for an unknown one."""
    by_name = {
        name: machine
        for machine in machines
        for name in (machine.instance_id, names.node_name(machine.private_ip, machine.instance_id))
    }
    if unknown := [name for name in requested if name not in by_name]:
        problem = f"cluster {cluster} has no machine `{unknown[0]}`"
        raise InvalidInput("--machine", problem, f"see `wdrip get {cluster} -o yaml` for its instance ids")
    # A machine may be named twice: by its instance ID and by its Node.
    return list({by_name[name].instance_id: by_name[name] for name in requested}.values())


def _read_objects(bucket: Bucket, record: ClusterRecord) -> StoredObjects | None:
    key = names.stored_objects_key(record.name)
    content = bucket.get(key)
    return None if content is None else read_stored(StoredObjects, content, key)


def _read_events(bucket: Bucket, record: ClusterRecord) -> Sequence[object]:
    events = read_history(bucket, record.name, record.uid).events
    return sorted(events, key=lambda event: event.at)[-MAX_EVENTS:]


def _add_stored_logs(diagnosis: Diagnosis, bucket: Bucket, cluster: str) -> None:
    # The logs of `nodeSetup` are encrypted, because they may contain secrets.
    public = [info for info in list_logs(bucket, cluster) if not is_setup_log(info.key)]
    for info in public[-MAX_STORED_LOGS:]:
        if (content := bucket.get(info.key)) is not None:
            diagnosis.add_text(f"logs/{log_id(info.key)}.log", content.decode(errors="replace"))


def _add_stack(diagnosis: Diagnosis, ros: RosClient, record: ClusterRecord) -> None:
    # The record gets the id only once the stack is complete.
    stack_id = record.stack_id or ros.find_stack(names.stack_name(record.name))
    if not stack_id or (stack := ros.stack(stack_id)) is None:
        raise PermanentError("ROS has no stack of this cluster")
    diagnosis.add_document("stack/stack.json", stack)
    diagnosis.add_document("stack/events.json", ros.events(stack_id)[::-1])
    diagnosis.add_document("stack/resources.json", ros.resources(stack_id))


def _add_machine_logs(diagnosis: Diagnosis, ecs: EcsClient, machines: Sequence[Instance]) -> None:
    log_verbose(
        f"reading the logs of {', '.join(machine.instance_id for machine in machines) or 'no machine'}"
    )
    with ThreadPoolExecutor(_PARALLEL_MACHINES) as pool:
        for machine, result in zip(
            machines, pool.map(partial(read_machine_logs, ecs), machines), strict=True
        ):
            for name, text in result.logs.items():
                diagnosis.add_text(f"machines/{machine.instance_id}/{name}.log", text)
            _add_missing_logs(diagnosis, machine.instance_id, result)


def _add_missing_logs(diagnosis: Diagnosis, instance_id: str, result: MachineLogs) -> None:
    """Note which of a machine's logs are missing, with one line for each cause."""
    for why in dict.fromkeys(result.problems.values()):
        logs = sorted(name for name, problem in result.problems.items() if problem == why)
        affects_all_logs = not result.logs and len(logs) == len(result.problems)
        log_names = "" if affects_all_logs else f" ({', '.join(logs)})"
        diagnosis.add_missing(f"the logs of {instance_id}{log_names}", why)
