"""Reading what the machines that are held for their local data cost."""

from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta
from logging import getLogger
from threading import Lock

from activities.support.clients import Clients
from wdrip.clients.ecs import EcsClient
from wdrip.errors import TemporaryError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import Observed
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.change.price import BilledDisk, BilledMachine
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.reconcile.verdict import MAX_ACTIONS

MAX_SECONDS = 3.0
"""How long a pass waits for all prices together."""

QUOTE_EVERY = timedelta(hours=6)
RETRY_AFTER = timedelta(minutes=10)

_log = getLogger(__name__)

_lock = Lock()
_quotes: dict[tuple[str, str], tuple[str, datetime]] = {}
"""Each price and when it expires, by cluster uid and instance id. A failed request leaves an empty price."""


def with_prices(clients: Clients, record: ClusterRecord, memory: Memory, observed: Observed) -> Observed:
    """Return the observation with the price of each machine that is held, or would be. Never raises."""
    observation = observed.observation
    plane = ControlPlane(observation, memory, record.config, record)
    ids = [machine.instance_id for machine in observation.retired if machine.hold]
    ids += [machine.instance_id for machine in observation.machines if plane.why_data_held(machine)]
    if not ids:
        return observed
    prices = _recall_or_quote(clients, record, sorted(ids), observation.at)
    machines = (
        one.model_copy(update={"price": prices.get(one.instance_id, "")}) for one in observation.machines
    )
    retired = (
        one.model_copy(update={"price": prices.get(one.instance_id, "")}) for one in observation.retired
    )
    observation = observation.model_copy(update={"machines": tuple(machines), "retired": tuple(retired)})
    return observed.model_copy(update={"observation": observation})


def read_billed_disks(ecs: EcsClient, instance_id: str) -> tuple[BilledDisk, ...]:
    """Return the machine's system disk, followed by its data disks."""
    system_disks, data_disks = list[BilledDisk](), list[BilledDisk]()
    for disk in ecs.own_disks(instance_id):
        billed = BilledDisk.of(disk.category, disk.gigabytes, disk.performance_level)
        if disk.use:
            data_disks.append(billed)
        else:
            system_disks.append(billed)
    if not system_disks:
        raise TemporaryError(f"ECS lists no system disk of {instance_id}")
    return (*sorted(system_disks), *sorted(data_disks))


def _recall_or_quote(clients: Clients, record: ClusterRecord, ids: list[str], at: datetime) -> dict[str, str]:
    """Return the prices by instance id. Only a few are requested at a time; the next pass continues."""
    with _lock:
        for key in [key for key, (_, until) in _quotes.items() if until <= at]:
            del _quotes[key]
        prices = {id_: _quotes[record.uid, id_][0] for id_ in ids if (record.uid, id_) in _quotes}
    missing = [instance_id for instance_id in ids if instance_id not in prices][:MAX_ACTIONS]
    if not missing:
        return prices
    quoted = dict.fromkeys(missing, "")
    threads = ThreadPoolExecutor(len(missing))
    try:
        answers = threads.map(lambda id_: _quote(clients, record, id_), missing, timeout=MAX_SECONDS)
        quoted.update(zip(missing, answers, strict=True))
    except TimeoutError:
        _log.info("the cloud has not quoted the held machines of %s in time", record.name)
    finally:
        threads.shutdown(wait=False)
    with _lock:
        for instance_id, price in quoted.items():
            _quotes[record.uid, instance_id] = price, at + (QUOTE_EVERY if price else RETRY_AFTER)
    return prices | quoted


def _quote(clients: Clients, record: ClusterRecord, instance_id: str) -> str:
    """Return the price of a machine and its disks, e.g. `0.78 CNY an hour`; empty if it cannot be read."""
    try:
        quote, ecs = clients.offers(record.provider).quote, clients.ecs(record.provider)
        instance = ecs.instance(instance_id)
        if instance is None:
            return ""
        disks = read_billed_disks(ecs, instance_id)
        amount, currency = quote(
            BilledMachine(instance.type_id, instance.zone_id, instance.image_id, disks, instance.spot)
        )
        return f"{float(round(amount, 3)):g} {currency} an hour"
    except Exception as error:  # noqa: BLE001 - not even a malformed answer may hide a hold, or stop healing
        _log.info("cannot read the price of %s: %s", instance_id, error)
        return ""
