"""A rehearsal's scripts with real components. Other arguments stand in for another version."""

import hashlib
from datetime import UTC, datetime

import pytest

from activities.change.rehearsal import parse_inventory
from activities.create.first_master import kubeadm_input
from localcloud.images import default_cache
from tests.e2e.api_extensions import AGGREGATED, BLOCKING_WEBHOOK, CRD
from tests.wdrip.backup_entries import entry
from tests.wdrip.nodes.opened_backup import FILL, KUBECTL
from tests.world.examples import CONFIG, with_version
from wdrip.models.cluster.record import MachineRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.nodes import change_operations as operations
from wdrip.nodes import sandbox_operations
from wdrip.nodes.kubeadm import shared_configurations
from wdrip.nodes.launcher import ExitCode
from wdrip.package import NEWEST_VERSION
from wdrip.package.build import build_package
from wdrip.planning.change.rehearsal import judge_rehearsal

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(600)]

IP = "192.168.0.9"
NEW = """\
  apiServer: {extraArgs: {runtime-config: "networking.k8s.io/v1/networkpolicies=false,autoscaling/v1=false"}}
  scheduler: {extraArgs: {feature-gates: SidecarContainers=true}}
"""
POOLS = {"good": {"max-pods": "20"}, "bad": {"feature-gates": "SidecarContainers=true"}}
COREFILE = ".:53 {\n  kubernetes cluster.local\n  forward . /etc/resolv.conf\n  own_plugin\n}\n"
OBJECTS = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: none}
spec: {podSelector: {}}
"""
_LOGS = "tail -n 5 /var/lib/wdrip/sandbox/rehearsal/*/{inventory,*.log} | cut -c1-400"
_KILL = '[[ $1 != kill ]] || { kill -KILL "$(<"/run/units/${!#}.pid")"; sleep 1; }'


def configure(extra=""):
    return ClusterConfig.from_yaml(
        with_version(CONFIG.format(name="c1", region="cn-hangzhou"), NEWEST_VERSION, extra)
    )


def test_every_kind_of_finding_is_made_in_one_run(sandbox, tmp_path):
    def succeed(operation):
        while (result := sandbox.launch(operation, 50)).code == ExitCode.STILL_RUNNING:
            pass
        assert result.code == 0, result.output + sandbox.run(_LOGS).output
        return result.output

    def inventory(side, extra):
        machine = MachineRecord(instance_id="i-1", private_ip=IP, zone_id="k", role="master")
        documents = shared_configurations(kubeadm_input(configure(extra), f"v{NEWEST_VERSION}", machine, ()))
        corefile = COREFILE if extra else COREFILE.replace("own_plugin", "loop")
        files = operations.version_files(side, *documents, IP)
        for name, text in (
            files | operations.shared_files(POOLS if extra else {}, {"Corefile": corefile})
        ).items():
            sandbox.path(f"/{name}").parent.mkdir(parents=True, exist_ok=True)
            sandbox.path(f"/{name}").write_text(text)
        succeed(operations.rehearse_version(side, package, IP, len(snapshot)))
        return parse_inventory(
            side, operations.parse_inventory_page(succeed(operations.read_inventory(side, 0)))
        )

    built = build_package(default_cache(), NEWEST_VERSION, print)
    package, url = built.sha256, built.archive.as_uri()
    succeed(sandbox_operations.install_sandbox(url, package, NEWEST_VERSION, rehearsal=True))
    (tmp_path / "fill").write_text(FILL.format(folder=tmp_path, package=package))
    assert sandbox.run(f"unshare --net bash {tmp_path}/fill").code == 0
    systemctl = sandbox.path("/usr/local/sbin/systemctl")
    systemctl.write_text(systemctl.read_text().replace("\n", f"\n{_KILL}\n", 1))
    snapshot = (tmp_path / "snapshot.db").read_bytes()
    backup = entry("20211002-1024", sha256=hashlib.sha256(snapshot).hexdigest(), size=len(snapshot))
    arguments = sandbox_operations.sandbox_arguments(configure(), IP)
    succeed(sandbox_operations.open_backup(backup, (tmp_path / "snapshot.db").as_uri(), package, arguments))
    (tmp_path / "objects").write_text("---".join([CRD, AGGREGATED, BLOCKING_WEBHOOK, OBJECTS]))
    kubectl = KUBECTL.format(package=package)
    created = sandbox.run(f"{kubectl} create --validate=false -f {tmp_path}/objects")
    assert created.code == 0, created.output

    # With RBAC, an API server is not ready until it has created the default roles, past the webhook.
    old, new = inventory("old", ""), inventory("new", NEW)
    report = judge_rehearsal(old, new, backup.date, datetime.now(UTC))

    assert set(old.components.values()) == {""}, sandbox.run(_LOGS).output
    assert report.started == (
        *("kubeadm", "etcd", "kube-apiserver", "kube-controller-manager", "kubelet"),
        "the kubelet of NodePool good",
    )
    scheduler, pool, coredns, policies = report.failures
    assert scheduler.startswith("kube-scheduler")
    assert pool.startswith("the kubelet of NodePool bad")
    assert all("SidecarContainers" in failure for failure in (scheduler, pool))
    assert "own_plugin" in coredns
    assert policies.startswith("networkpolicies.networking.k8s.io is no longer served, but has objects (1)")
    assert [warning.split()[0] for warning in report.warnings] == [
        *("secrets", "autoscaling/v1", "networking.k8s.io/v1")
    ]
    assert [finding.rpartition(": ")[2] for finding in report.not_rehearsed] == [
        *("widgets.example.com", "blocking", "down.example.com/v1")
    ]
