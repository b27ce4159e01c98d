"""A held machine is reported with its price, and also without it."""

from decimal import Decimal
from threading import Event

import pytest

from activities.observation import prices
from tests.world.plenty import Plenty
from wdrip.clients.ecs import MachineDisk
from wdrip.errors import PermanentError
from wdrip.models.api.conditions import Reason
from wdrip.planning.change.price import Quote
from wdrip.planning.facts.topology import instance_of


@pytest.fixture
def quoted(cluster, monkeypatch):
    """The machines whose price was requested. The pool has one machine with a database, and the size 0."""
    machines = []

    def quote(_client, machine):
        machines.append(machine)
        return Quote(Decimal("0.7800"), "CNY")

    monkeypatch.setattr(prices, "_quotes", {})
    monkeypatch.setattr(prices, "MAX_SECONDS", 60)
    monkeypatch.setattr(Plenty, "quote", quote, raising=False)
    disk = MachineDisk("d-1", "", 40, False, "")
    monkeypatch.setattr(cluster.cloud.machines, "own_disks", lambda _: [disk])
    cluster.add_database(cluster.start(2)[0])
    cluster.apply(0)
    return machines


def test_notice_and_condition_have_the_price_which_is_read_once(cluster, quoted):
    held = f"{instance_of(cluster.old[0])} is held and still billed (0.78 CNY an hour): "
    assert cluster.run(60).message.startswith(held)
    assert cluster.status().conditions[0].message.startswith(held)
    assert [[disk.gigabytes for disk in machine.disks] for machine in quoted] == [[40]]


@pytest.mark.parametrize("error", [PermanentError("Forbidden.RAM"), KeyError("PriceInfo"), None])
def test_price_that_cannot_be_read_hides_no_hold_and_is_read_later(cluster, quoted, monkeypatch, error):
    hang = Event()

    def fail(_client, _machine):
        hang.wait(0 if error else 60)
        raise error or TimeoutError

    with monkeypatch.context() as patch:
        patch.setattr(Plenty, "quote", fail)
        patch.setattr(prices, "MAX_SECONDS", 60 if error else 0)
        notice = cluster.run(2)
        hang.set()
    assert (notice.reason_code, "still billed: " in notice.message) == (Reason.MACHINE_HELD, True)
    assert "(0.78 CNY an hour)" in cluster.run(12).message
