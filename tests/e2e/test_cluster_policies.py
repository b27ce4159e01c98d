"""The loop on real machines, in a cluster where others refuse, hold and break things.

One cluster goes through all of it; every test leaves it healthy.
"""

from collections.abc import Iterator
from datetime import UTC, datetime

import pytest

from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster
from tests.e2e.neighbours import FINALIZER, hold
from tests.e2e.serving import serving_cluster
from tests.e2e.stack import Stack
from wdrip import names

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1500)]

NAME = "shared"
NO_NODES = """
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: no-new-nodes}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [nodes]}]
  validations: [{expression: "false", message: change freeze}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: no-new-nodes}
spec: {policyName: no-new-nodes, validationActions: [Deny]}
"""


@pytest.fixture(scope="module")
def cluster(stack: Stack, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    with serving_cluster(stack, tmp_path_factory.mktemp(NAME), NAME) as found:
        yield found


def test_a_pool_shrinks_and_grows_beside_a_finalizer_and_a_list_that_fails(cluster: LiveCluster) -> None:
    since, (worker,) = datetime.now(UTC), cluster.machines(names.ROLE_WORKER)
    node = names.node_name(worker.private_ip, worker.instance_id)
    cluster.with_etcdctl("etcdctl put /registry/events/default/x junk")
    hold(cluster, node)
    cluster.scale_pool(0)
    cluster.await_pool(POOL, 0, JOINED_SECONDS)
    cluster.scale_pool(1)
    cluster.await_pool(POOL, 1, JOINED_SECONDS)
    cluster.await_status(1, "Events")
    cluster.await_status(1, FINALIZER)
    assert not {"RestartServices", "Reboot"} & set(cluster.steps(since))

    cluster.with_etcdctl("etcdctl del /registry/events/default/x")
    cluster.kubectl("patch", "node", node, "--patch", '{"metadata": {"finalizers": null}}')
    cluster.await_status(0)


def test_a_refused_join_is_named_and_buys_no_further_machine(cluster: LiveCluster) -> None:
    bought = len(cluster.stack.admin.calls("ecs", "RunInstances"))
    cluster.kubectl("apply", "-f", "-", stdin=NO_NODES)
    cluster.scale_pool(2)
    cluster.await_status(1, "no-new-nodes")
    assert "change freeze" in cluster.stack.wdrip("logs", NAME).out

    cluster.kubectl("delete", "-f", "-", stdin=NO_NODES)
    cluster.await_pool(POOL, 2, JOINED_SECONDS)
    assert len(cluster.stack.admin.calls("ecs", "RunInstances")) == bought + 1
    cluster.scale_pool(0)
    cluster.await_pool(POOL, 0, JOINED_SECONDS)
