"""The preflight while machines run two versions: during a rollback, and for settings that both get."""

import pytest

from activities.change.plan import plan_rollback_or_finalize
from tests.activities.change.preflight.preflight_cluster import (
    PreflightCluster,
    assert_finds,
    changed,
    package,
)
from tests.wdrip.planning.change.upgrades import run_until
from wdrip import names
from wdrip.models.change.plan import ChangePlan, ChangeRequest
from wdrip.models.change_state.change import StageKind
from wdrip.models.change_state.template import Template
from wdrip.models.cluster.digests import master_digest, worker_digest
from wdrip.planning.change.preflight.arguments import check_new_kubelet_gates
from wdrip.planning.change.preflight.scope import Scope
from wdrip.planning.change.stages import list_stages
from wdrip.store.keys.package_hashes import sign_package

GATE = {"kubelet": {"featureGates": {"OnlyInTheNewVersion": True}}}


@pytest.fixture
def cluster(recovery):
    return PreflightCluster(recovery)


def upgraded(record, version, until=None):
    stages = list_stages(record, record.config, [], [package(version)])
    return run_until(record, ChangePlan(cluster=record.name, summary="", stages=stages), until)


@pytest.fixture
def back(cluster, recovery):
    """Plans the rollback of an upgrade that has replaced the first master and the first worker node."""
    record = upgraded(cluster.record, "1.36.9", StageKind.ROLL_POOLS)
    cluster.cloud.machines.tag_instances(["i-m0"], {names.TAG_SPEC: master_digest(record)})
    cluster.cloud.machines.tag_instances(["i-w0"], {names.TAG_SPEC: worker_digest(record)})
    return lambda **fields: recovery.run(
        plan_rollback_or_finalize, cluster.cloud, record, ChangeRequest(back=True, **fields)
    )


def test_rollback_only_warns(cluster, back):
    cluster.add_pod("pinned", cluster.workers[0], nodeSelector={"kubernetes.io/hostname": cluster.workers[0]})
    assert_finds(back().findings, ("nodes", "Warning", "default/pinned"))


def test_rollback_is_planned_although_the_cluster_cannot_be_read(cluster, back):
    cluster.server.refused |= set(cluster.server.lists)
    assert {finding.severity for finding in back().findings} == {"Unknown"}


def test_new_kubelet_gate_is_refused_while_an_older_kubelet_would_get_it(cluster):
    assert cluster.apply(kubernetes=GATE) == []
    assert_finds(cluster.upgrade(kubernetes=GATE), ("arguments", "Error", "1.36.8", "OnlyInTheNewVersion"))
    cluster.record = cluster.record.with_template(Template(worker_software=package("1.35.4")))
    assert_finds(cluster.apply(kubernetes=GATE), ("arguments", "Error", "1.35.4"))


def test_rollback_names_a_kubelet_gate_that_was_added_after_the_upgrade(cluster):
    record = upgraded(cluster.record, "1.37.3")
    record = record.with_template(Template(config=changed(record.config, kubernetes=GATE)))
    (problem,) = check_new_kubelet_gates(Scope.of_rollback(record, ChangePlan(cluster="c", summary="")))
    assert "1.36.8 would get the feature gate OnlyInTheNewVersion" in problem.text


def test_upgrade_of_etcd_alone_is_refused_for_a_member_without_a_machine(cluster):
    old = cluster.record.software
    new = old.model_copy(update={"versions": old.versions.model_copy(update={"etcd": "3.7.4"})})
    sign_package(cluster.cloud.provider(""), cluster.cloud.oss, new)
    cluster.set_members(*(name.rpartition(".")[0] for name in cluster.masters), "192.168.9.9")
    findings = cluster.check(Template(software=new), StageKind.ROLL_MASTERS)
    assert_finds(findings, ("etcd", "Error", "has no machine"))
