"""The alert rules, the runbook and the dashboard in deploy/monitoring."""

import asyncio
import re
import subprocess
from datetime import UTC, datetime, timedelta
from functools import partial

import pytest
import yaml
from temporalio import activity

from activities.backup.health import _record_metrics as record_backup_metrics
from activities.metrics.series import OBSERVATIONS
from activities.reconcile.metrics import record_pass_delay
from activities.reconcile.reconcile import reconcile
from tests.deploy.prometheus import MONITORING, ROOT, fetch, install, run_prometheus
from tests.ports import free_address
from tests.temporal_server import temporal_server
from tests.wdrip.clients.temporal_config import config
from tests.workflows.recovery.helpers import prepare, start
from tests.world.stage import Stage
from wdrip import names
from wdrip.models.cluster.record import Phase
from wdrip.models.reconcile.memory import CertificateEnd
from worker import METRICS_ADDRESS, connect

RULES = (MONITORING / "rules.yaml").read_text(encoding="utf-8")
ALERTS = [rule for rule in yaml.safe_load(RULES)["groups"][0]["rules"] if "alert" in rule]
METRICS = {value for name, value in vars(names).items() if name.startswith("METRIC_")}


def test_every_alert_links_to_its_section_of_the_runbook():
    page = "docs/operations/runbook.md"
    sections = re.findall(r"^## (.*)", (ROOT / page).read_text(encoding="utf-8"), re.MULTILINE)
    assert [alert["alert"] for alert in ALERTS] == sections
    links = [alert["annotations"]["runbook_url"] for alert in ALERTS]
    assert links == [f"{page}#{section.lower()}" for section in sections]


def test_every_alert_fires_in_a_unit_test():
    tests = (MONITORING / "rules_test.yaml").read_text(encoding="utf-8")
    assert set(re.findall(r'alertname="(\w+)"', tests)) == {alert["alert"] for alert in ALERTS}


def test_rules_use_only_metrics_that_exist():
    used = set(re.findall(r"(?<![:\w])wdrip_\w+", RULES))
    assert {name.removesuffix("_bucket") for name in used} <= METRICS
    assert set(re.findall(r"\w+:wdrip_\w+:\w+", RULES)) == set(re.findall(r"record: (\S+)", RULES))


def test_every_metric_is_documented():
    page = (ROOT / "docs/reference/metrics.md").read_text(encoding="utf-8")
    assert set(re.findall(r"`(wdrip_\w+)`", page)) == METRICS


@pytest.mark.slow
def test_rules_pass_their_unit_tests():
    install()
    for arguments in (("check", "rules", "rules.yaml"), ("test", "rules", "rules_test.yaml")):
        subprocess.run(["promtool", *arguments], cwd=MONITORING, check=True)


def complete_the_simulation(stage, monkeypatch):
    """Add what only real machines and the real activities report."""
    cluster, now = stage.world.cluster, datetime.now(UTC)
    observe, health = cluster.observed, stage.world.backup_health.model_copy(update={"last_good": now})
    ends = now + timedelta(days=300)
    certificate = CertificateEnd(
        file="a.crt", ends=ends, read=now, every={"/etc/kubernetes/pki/ca.crt": ends}
    )

    def observed(record, memory):
        found = observe(record, memory)
        sizes = {"db_size": 900, "db_in_use": 200}
        members = tuple(member.model_copy(update=sizes) for member in found.observation.members or ())
        certificates = {master.id: certificate for master in cluster.masters()}
        changes = {"members": members or None, "certificates": certificates}
        return found.model_copy(update={"observation": found.observation.model_copy(update=changes)})

    def run_pass(access, task):
        record_pass_delay(task.due)
        if activity.info().workflow_id == stage.name:
            record_backup_metrics(stage.name, health)
        return reconcile(access, task)

    monkeypatch.setattr(cluster, "observed", observed)
    monkeypatch.setattr("tests.world.reconcile_activities.reconcile", run_pass)


@pytest.mark.slow
async def test_prometheus_follows_clusters_from_their_start_to_their_end(tmp_path, monkeypatch):
    monkeypatch.setattr("activities.metrics.server.REFRESH_SECONDS", 0)
    monkeypatch.setattr(OBSERVATIONS, "enabled", False)
    address = free_address()
    async with temporal_server() as server:
        target = server.client.service_client.config.target_host
        client = await connect(config(tmp_path, TEMPORAL_ADDRESS=target), {METRICS_ADDRESS: address})
        stage, other = Stage(client, name="watched"), Stage(client, name="other")
        complete_the_simulation(stage, monkeypatch)
        with run_prometheus(tmp_path, address) as prometheus:
            until = partial(asyncio.to_thread, prometheus.until)
            async with stage.worker(), other.worker():
                await start(stage, prepare(stage, masters=3, workers=2))
                await other.start_running()
                await until('cluster:wdrip_masters_ready:latest{cluster="watched"}', [3])
                await until('cluster_pool:wdrip_node_pool_ready:latest{pool="blue"}', [2])
                await until("cluster:wdrip_cluster_healthy:latest", [1, 1])
                await until("ALERTS", [])

                stage.world.cluster.apply_pool("blue", 2, deleting=True)
                await until('{pool="blue"}', [])

                for master in stage.world.cluster.masters():
                    stage.world.cluster.lose(master.id)
                stage.world.cluster.hurry(30)
                await until('ALERTS{alertname="WdripApiServerDown", cluster="watched"}', [1])
                await until('ALERTS{alertname="WdripApprovalNeeded", alertstate="firing"}', [1])
                assert await asyncio.to_thread(prometheus.find_empty_queries, "watched") == []
                assert prometheus.find_failing_rules() == []

                await stage.delete(force=True)
                await stage.until(Phase.DELETED)
                await until('count({cluster="watched"})', [])

                await other.handle.terminate()
                await until('count by (__name__) ({cluster="other", __name__!~"ALERTS.*"})', [1])
                await until('ALERTS{alertname="WdripClusterUnmanaged", cluster="other"}', [1])
                await other.adopt()
                await until("wdrip_cluster_managed", [1])
    assert (await asyncio.to_thread(fetch, address, "/other"))[0] == 404
