"""The guide's file alone gives a safe cluster, and one command makes a cluster of 0.6.0 as safe."""

import json

import pytest

from tests.contract.releases import REPOSITORY, unpack
from tests.e2e.conftest import ExampleConfig
from tests.e2e.leftovers import assert_nothing_left
from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster
from tests.e2e.protections import UNAUTHORIZED, assert_no_token, assert_protected, read_kubelet_configuration
from tests.e2e.rotating import create_secret, request_with_token
from tests.e2e.serving import lose_and_recover
from tests.e2e.two_versions import CLUSTER, Version, own_stack  # noqa: F401 - a fixture
from tests.world.examples import with_version
from wdrip import names
from wdrip.package import NEWEST_VERSION

# ruff: noqa: F811 - the imported fixture is an argument

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(2400)]


def create(stack, version, file):
    version.wdrip("create", "--wait", "--config", str(file))
    version.wdrip("get", "-r", "kubeconfig", "-n", CLUSTER, "-w", str(stack.home / "kubeconfig"))
    cluster = LiveCluster(stack, stack.home / "kubeconfig", CLUSTER)
    create_secret(cluster, "first")
    return cluster


def test_the_guides_file_gives_a_safe_cluster_that_stays_so_in_a_recovery(own_stack):
    stack, new = own_stack, Version(own_stack, REPOSITORY)
    stack.build()
    config = ExampleConfig(stack, stack.home)
    with new.worker() as build:
        new.wdrip("rollout", "promote", "--build-id", build)
        cluster = create(stack, new, config.write(CLUSTER))
        assert_no_token(cluster, config.token)

        disk = {"size": "60G", "type": "cloud_essd"}
        spec = {
            "infra": {"desiredCapacity": 1, "disk": disk},
            "kubeletArguments": {"eviction-hard": "memory.available<200Mi"},
        }
        cluster.kubectl("patch", "nodepool", POOL, "--type=merge", "--patch", json.dumps({"spec": spec}))
        cluster.await_pool(POOL, 1, JOINED_SECONDS)
        (worker,) = cluster.ready_nodes(f"{names.TAG_NODE_POOL}={POOL}")
        thresholds = read_kubelet_configuration(cluster, worker)["evictionHard"]
        assert (thresholds["memory.available"], thresholds["nodefs.available"]) == ("200Mi", "10%")
        assert_protected(cluster, "first")

        lose_and_recover(cluster)

        assert_no_token(cluster, config.token)
        cluster.await_pool(POOL, 1, JOINED_SECONDS)
        assert_protected(cluster, "first")
        new.wdrip("delete", "-n", CLUSTER, "--delete-backups", "--yes", "--wait")
    assert_nothing_left(stack, CLUSTER)


def test_a_cluster_of_0_6_0_loses_its_token_and_gets_the_rest_by_one_command(own_stack, tmp_path_factory):
    stack, new = own_stack, Version(own_stack, REPOSITORY)
    old = Version(stack, unpack("e93c2dc7", tmp_path_factory.mktemp("released")))
    stack.build(NEWEST_VERSION)
    config = ExampleConfig(stack, stack.home)
    file = config.write(CLUSTER)
    file.write_text(with_version(file.read_text(), NEWEST_VERSION))

    with old.worker() as old_build:
        old.wdrip("rollout", "promote", "--build-id", old_build)
        cluster = create(stack, old, file)
        old.scale_pool(cluster.kubeconfig, 1)
        assert request_with_token(cluster, config.token) != UNAUTHORIZED

        with new.worker() as new_build:
            new.move_cluster(new_build, "promote", "--build-id", new_build)
            stack.until(
                lambda: request_with_token(cluster, config.token) == UNAUTHORIZED, 120, "the token's removal"
            )
            status = new.wdrip("status", CLUSTER, "--wait", "--timeout", "600")
            assert "lacks: encrypted Secrets, encrypted disks, an audit log, reserved resources" in status
            assert f"`wdrip apply {CLUSTER} --safe-defaults`" in status

            stack.wdrip("apply", CLUSTER, "--safe-defaults", "--yes", seconds=1500)

            assert_protected(cluster, "first")
            assert "Nothing to change" in new.wdrip("apply", "--config", str(file), "--plan")
            new.wdrip("delete", "-n", CLUSTER, "--delete-backups", "--yes", "--wait")
    assert_nothing_left(stack, CLUSTER)
