"""Waiting for the first Node, and installing wdrip's CRDs and default objects."""

import pytest

from activities.create.objects import Kubernetes
from activities.create.secrets import Secrets
from activities.tasks import NodeTask, SecretsTask
from tests.activities.conftest import Run
from tests.world.cloud import MemoryCloud
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.cluster.record import ClusterRecord, Endpoints, MachineRecord
from wdrip.models.observation.cluster import NodeState
from wdrip.models.reconcile.members import Health

NODE = "192.168.0.77.i-1"
NOT_READY = NodeState(name=NODE, ready=Health.UNHEALTHY, not_ready="cni plugin not initialized")


@pytest.fixture
def kubernetes(cloud: MemoryCloud, run: Run, record: ClusterRecord) -> Kubernetes:
    """The cluster has its secrets."""
    run(Secrets(cloud.clients()).issue_secrets, SecretsTask(record=record, token_reference=None))
    return Kubernetes(cloud.clients())


@pytest.fixture
def task(record: ClusterRecord, machine: MachineRecord) -> NodeTask:
    record = record.model_copy(update={"endpoints": Endpoints(public="127.47.0.1", private="192.168.0.75")})
    return NodeTask(record=record, machine=machine)


def test_a_node_is_waited_for_through_the_public_endpoint(
    cloud: MemoryCloud, run: Run, kubernetes: Kubernetes, task: NodeTask
) -> None:
    cloud.api.looks = [None, NOT_READY]
    run(kubernetes.await_node_ready, task)
    assert cloud.api.looks == []
    assert cloud.api.server == "https://127.47.0.1:6443"


def test_a_node_that_does_not_become_ready_is_reported_with_its_own_reason(
    cloud: MemoryCloud, run_late: Run, kubernetes: Kubernetes, task: NodeTask
) -> None:
    cloud.api.looks = [NOT_READY] * 10**4
    with pytest.raises(PermanentError, match=f"{NODE} .*cni plugin not init"):
        run_late(kubernetes.await_node_ready, task)


def test_unreachable_endpoint_is_polled_again(
    cloud: MemoryCloud, run: Run, kubernetes: Kubernetes, task: NodeTask
) -> None:
    looks: list[str] = []

    def node(name: str) -> NodeState:
        looks.append(name)
        if len(looks) < 3:
            raise TemporaryError("127.47.0.1:6443 cannot be reached")
        return NodeState(name=name, ready=Health.HEALTHY)

    cloud.api.node = node  # type: ignore[method-assign]
    run(kubernetes.await_node_ready, task)
    assert looks == [NODE] * 3


def test_default_objects_are_created_after_the_crds(
    cloud: MemoryCloud, run: Run, kubernetes: Kubernetes, task: NodeTask
) -> None:
    run(kubernetes.create_default_objects, task.record)
    assert len(cloud.api.definitions) == 2
    assert cloud.api.objects == [("mastersets", "masterset"), ("nodepools", "default-nodepool")]


def test_crds_that_are_never_served_are_named_and_no_object_is_created(
    cloud: MemoryCloud, run_late: Run, kubernetes: Kubernetes, task: NodeTask
) -> None:
    cloud.api.is_established = lambda definition: False  # type: ignore[method-assign]
    with pytest.raises(PermanentError, match=r"mastersets\.\S+, nodepools\."):
        run_late(kubernetes.create_default_objects, task.record)
    assert cloud.api.objects == []


def test_a_cluster_without_its_secrets_is_reported(cloud: MemoryCloud, run: Run, task: NodeTask) -> None:
    with pytest.raises(PermanentError, match=r"c1\.sealed is missing"):
        run(Kubernetes(cloud.clients()).await_node_ready, task)
