"""A real Prometheus with wdrip's rules, and the queries of wdrip's dashboard."""

import json
import re
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlencode

import yaml

from tests.ports import free_address

ROOT = Path(__file__).parents[2]
MONITORING = ROOT / "deploy" / "monitoring"
_ENOUGH_SECONDS = 90


def install() -> None:
    subprocess.run([ROOT / "hack/install-prometheus.sh"], check=True)


def fetch(address: str, path: str) -> tuple[int, str]:
    connection = HTTPConnection(address, timeout=_ENOUGH_SECONDS)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()
    finally:
        connection.close()


def read_dashboard() -> dict:
    return json.loads((MONITORING / "dashboard.json").read_text(encoding="utf-8"))


class Prometheus:
    def __init__(self) -> None:
        self.address, self.started = free_address(), time.time()

    def get(self, path: str, **parameters):
        status, text = fetch(self.address, f"/api/v1/{path}?{urlencode(parameters)}")
        assert status == 200, f"{parameters}: {text}"
        return json.loads(text)["data"]

    def values(self, query: str) -> list[float]:
        return [float(series["value"][1]) for series in self.get("query", query=query)["result"]]

    def until(self, query: str, expected: list[float]) -> None:
        deadline = time.monotonic() + _ENOUGH_SECONDS
        while (found := self.values(query)) != expected:
            assert time.monotonic() < deadline, f"{query} is {found}; targets: {self.get('targets')}"
            time.sleep(0.3)

    def find_empty_queries(self, cluster: str) -> list[str]:
        """Run every query of the dashboard for this cluster, over all the time that Prometheus has run."""
        dashboard, empty, chosen = read_dashboard(), [], {"job": "wdrip", "cluster": cluster}

        def expand(query: str) -> str:
            return re.sub(r"\$(\w+)", lambda found: chosen[found[1]], query)

        for variable in dashboard["templating"]["list"]:
            if variable["type"] == "query":
                series, label = re.fullmatch(r"label_values\((.*), (\w+)\)", variable["query"]).groups()
                offered = self.get(f"label/{label}/values", **{"match[]": expand(series)})
                empty += [] if chosen[variable["name"]] in offered else [variable["query"]]
        queries = [target["expr"] for panel in dashboard["panels"] for target in panel["targets"]]
        assert len(queries) > 20
        # The last step must not come before a sample that the caller has just waited for.
        end = time.time() + 1
        for query in queries:
            found = self.get("query_range", query=expand(query), start=self.started, end=end, step=1)
            if not any(value != "NaN" for series in found["result"] for _, value in series["values"]):
                empty.append(query)
        return empty

    def find_failing_rules(self) -> list[dict]:
        rules = [rule for group in self.get("rules")["groups"] for rule in group["rules"]]
        assert rules
        return [rule for rule in rules if rule["health"] != "ok"]


@contextmanager
def run_prometheus(folder: Path, worker: str, seconds: int = 1) -> Iterator[Prometheus]:
    """Scrape the worker at that address, and evaluate the rules, at this interval."""
    install()
    config = {
        "global": {"scrape_interval": f"{seconds}s", "evaluation_interval": f"{seconds}s"},
        "rule_files": [str(MONITORING / "rules.yaml")],
        "scrape_configs": [{"job_name": "wdrip", "static_configs": [{"targets": [worker]}]}],
    }
    (folder / "prometheus.yaml").write_text(yaml.safe_dump(config), encoding="utf-8")
    prometheus, log = Prometheus(), folder / "prometheus.log"
    # setpriv ends it if the test's process is killed.
    command = ["setpriv", "--pdeathsig", "KILL", "prometheus", "--config.file=prometheus.yaml"]
    command += ["--storage.tsdb.path=data", f"--web.listen-address={prometheus.address}"]
    with log.open("w") as output, subprocess.Popen(command, cwd=folder, stderr=output) as process:
        try:
            deadline = time.monotonic() + _ENOUGH_SECONDS
            while not _is_ready(prometheus.address):
                assert process.poll() is None, log.read_text(encoding="utf-8")
                assert time.monotonic() < deadline, log.read_text(encoding="utf-8")
                time.sleep(0.2)
            yield prometheus
        finally:
            process.kill()


def _is_ready(address: str) -> bool:
    with suppress(ConnectionError):
        return fetch(address, "/-/ready")[0] == 200
    return False
