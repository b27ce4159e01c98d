"""What `kubernetes.reserveResources` reserves, and how the size of a new Node is predicted."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.config.software import Kubernetes
from wdrip.planning.workloads.reservation import Reservation, compute_reserved, list_own_reservations

MIB = 2**20


def kubernetes(*, enabled=True, **kubelet):
    return Kubernetes(version="1.37.3", reserve_resources=enabled, kubelet=kubelet)


def pool(arguments=None):
    return NodePoolSpec.read({"infra": {"desiredCapacity": 1}, "kubeletArguments": arguments or {}})


@pytest.mark.parametrize(
    ("resource", "capacity", "worker", "master"),
    [
        ("cpu", 1000, 60, 160),
        ("cpu", 2000, 70, 270),
        ("cpu", 4000, 80, 480),
        ("cpu", 64000, 230, 630),
        ("memory", 450, 225, 225),
        ("memory", 900, 255, 345),
        ("memory", 8192, 1843, 2662),
        ("memory", 150 * 1024, 9994, 11632),
    ],
)
def test_the_reservation_follows_the_published_formula(resource, capacity, worker, master):
    assert compute_reserved(resource, capacity, master=False) == worker
    assert compute_reserved(resource, capacity, master=True) == master


@pytest.mark.parametrize(
    ("kubelet", "arguments", "own"),
    [
        ({"kubeReserved": {"pid": "1000"}}, {}, {}),
        (
            {"kubeReserved": {"memory": "1Gi"}, "systemReserved": {"memory": "5Mi"}},
            {},
            {"memory": ["1Gi", "5Mi"]},
        ),
        ({"kubeReserved": {"memory": "1Gi"}}, {"kube-reserved": "pid=9,cpu=1"}, {"cpu": ["1"]}),
        ({"kubeReserved": {"cpu": "1"}}, {"reserved-cpus": "0-2,7"}, {"cpu": ["4"]}),
        ({"reservedMemory": [{"numaNode": 0}]}, {}, {"memory": []}),
    ],
)
def test_own_reservations_are_those_that_the_kubelet_would_use(kubelet, arguments, own):
    assert list_own_reservations(kubernetes(**kubelet), pool(arguments)) == own


def test_only_resources_without_an_own_reservation_shrink():
    node = {"cpu": 4000, "memory": 8092 * MIB, "pods": 110}
    assert Reservation.of(kubernetes(), pool()).predict(node) == node | {"cpu": 3920, "memory": 6249 * MIB}
    own_memory = Reservation.of(kubernetes(systemReserved={"memory": "1Gi"}), pool())
    assert own_memory.predict(node) == node | {"cpu": 3920}
    assert Reservation.of(kubernetes(enabled=False), pool()).predict(node) == node


@given(cores=st.integers(1, 256), kibibytes=st.integers(2**18, 2**32), master=st.booleans())
def test_a_measured_node_is_predicted_exactly_and_can_run_pods(cores, kibibytes, master):
    reservation = Reservation.of(kubernetes(), None if master else pool())
    plain = {"cpu": cores * 1000, "memory": kibibytes * 1024 - 100 * MIB}
    reserved = reservation.predict(plain)
    assert all(0 < reserved[name] < plain[name] for name in plain)
    restored = reservation.add_back(reserved)
    assert reservation.predict(restored) == reserved
    assert restored["cpu"] == plain["cpu"]
    assert abs(restored["memory"] - plain["memory"]) <= 2 * MIB


def test_a_replacement_loses_the_reservation_only_once():
    on, off = (Reservation.of(kubernetes(enabled=enabled), pool()) for enabled in (True, False))
    assert on.adjust_growth({"cpu": 4000}, {}, is_reserved=False) == {"cpu": -80}
    assert on.adjust_growth({"cpu": 3920}, {}, is_reserved=True) == {"cpu": 0}
    assert off.adjust_growth({"cpu": 4000}, {"cpu": 4000, "gpu": 1}, is_reserved=False) == {
        "cpu": 4000,
        "gpu": 1,
    }
