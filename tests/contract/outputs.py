"""Describe what the commands print with `-o`, and their exit codes, as lines of the surface.

The commands run against a real Temporal server and the local cloud's OSS. The bucket holds the documents of
`write_stored.py`, and stand-ins for the workflows return its answers: every field is set there, so every key
is printed.
"""

import asyncio
import copy
import io
import json
import os
import re
from contextlib import asynccontextmanager, redirect_stdout
from unittest.mock import patch

import yaml
from temporalio import workflow
from temporalio.api.workflowservice.v1 import SetWorkerDeploymentCurrentVersionRequest
from temporalio.service import RPCError
from temporalio.worker import UnsandboxedWorkflowRunner, Worker

from starters.cli import main
from tests.contract import current, objects
from tests.contract.releases import BACKUP_DATE, CLUSTER, DOCUMENTS, KEY_FILE, UID
from tests.contract.write_stored import write_all
from tests.source_server import serving_sources

BUILD = "stand-in"
CREATING = "new"
"""A second cluster, which is being created."""

PRINTING = (
    "version",
    "doctor",
    "config get-contexts",
    "create --config tests/contract/config.yaml --dry-run",
    "apply --config tests/contract/config.yaml --plan",
    f"upgrade {CLUSTER} --kubernetes 1.37.3 --plan",
    f"certificates rotate {CLUSTER} --complete --plan",
    "get",
    f"get -n {CLUSTER}",
    f"get -r backup -n {CLUSTER}",
    f"get -r backup -n {CLUSTER} --backup {BACKUP_DATE}",
    f"get -r certificates -n {CLUSTER}",
    f"get -r etcd -n {CLUSTER}",
    f"get -r operations -n {CLUSTER}",
    "get -r packages",
    "status",
    f"status {CLUSTER}",
    "rollout status",
    "key show",
    "notify test",
    f"logs {CLUSTER} --list",
    f"backup {CLUSTER}",
    f"backup verify {CLUSTER}",
    f"backup policy {CLUSTER}",
    f"backup diff {CLUSTER}",
    f"backup log {CLUSTER}",
    f"restore {CLUSTER} -A --dry-run",
    f"restore {CLUSTER} -A --yes",
    f"recover {CLUSTER} --yes --no-wait",
    f"approve {CLUSTER} --yes --no-wait",
    f"watch {CLUSTER}",
)
ENDING = (f"status {CREATING}", "get -n missing", "get --no-such-flag")
"""Only their exit codes are recorded."""

PLAN = {
    "cluster": CLUSTER,
    "summary": "a change",
    "differences": [
        {"field": "iaas.disk.size", "present": "40G", "desired": "80G", "effect": "ReplaceMachines"}
    ],
    "stages": [{"kind": "RollMasters", "title": "a stage"}],
    "masters": ["i-1"],
    "pools": [{"name": "pool-1", "machines": 2, "max_surge": "1", "max_unavailable": "0"}],
    "findings": [{"check": "budgets", "severity": "Warning", "problem": "a problem", "remedy": "a remedy"}],
    "notes": ["a note"],
    "affected": {"pods": {"count": 1, "names": ["shop/web"]}},
}
"""The answer to `plan_change`, with an item in every list."""


@workflow.defn(name="Cluster")
class ClusterStandIn:
    @workflow.init
    def __init__(self, answers):
        workflow.set_query_handler("progress", lambda: answers["progress"])
        workflow.set_query_handler("operations", lambda: answers["operations"])
        workflow.set_query_handler("offer", lambda: answers["offer"])
        workflow.set_update_handler("recover", lambda _: answers["recover"])
        workflow.set_update_handler("approve", lambda _: answers["approve"])
        workflow.set_update_handler("plan_change", lambda _: PLAN)

    @workflow.run
    async def run(self, answers):
        await workflow.wait_condition(lambda: False)


@workflow.defn(name="Backup")
class BackupStandIn:
    verified = None

    @workflow.run
    async def run(self, request):
        return self.verified["entry"]


@workflow.defn(name="VerifyBackup")
class VerifyStandIn:
    @workflow.run
    async def run(self, request):
        return BackupStandIn.verified


async def until(check):
    """Wait until Temporal has caught up."""
    async with asyncio.timeout(60):
        while True:
            try:
                if await check():
                    return
            except RPCError:
                pass
            await asyncio.sleep(0.05)


def fill_bucket(bucket, release):
    """Upload a release's documents, and others that make the commands print their optional keys."""
    for file in (release / "bucket").rglob("*"):
        if file.is_file():
            bucket.put(str(file.relative_to(release / "bucket")), file.read_bytes())
    objects.store_list(bucket, release / KEY_FILE)
    record = json.loads((release / DOCUMENTS["record"]).read_text())
    if record.get("change"):
        # The sample has 1 for every number, which here would point past the change's only stage.
        record["change"]["index"] = 0
        bucket.put(f"wdrip/clusters/{CLUSTER}.json", json.dumps(record).encode())
    creating = {**record, "name": CREATING, "uid": CREATING, "phase": "Creating"}
    memory = json.loads((release / DOCUMENTS["memory"]).read_text())
    backups = json.loads((release / DOCUMENTS["backup-index"]).read_text())
    # The list leaves out the sample, which is retained only for its deltas.
    listed = json.dumps(backups["entries"][0] | {"base_only": False}).replace(BACKUP_DATE, "20240101-0100")
    bucket.put(f"wdrip/backup/{CLUSTER}/20240101-0100/backup.json", listed.encode())
    backups["entries"].append({"date": "20240101-0000"})
    memory["memory"]["first_seen"]["api-away/"] = memory["at"]
    bucket.put(f"wdrip/clusters/{CREATING}.json", json.dumps(creating).encode())
    bucket.put(f"wdrip/memory/{CLUSTER}.json", json.dumps(memory).encode())
    bucket.put(f"wdrip/backup/{CLUSTER}/index.json", json.dumps(backups).encode())
    bucket.put("wdrip/clusters/damaged.json", b"{}")
    bucket.put(f"wdrip/logs/{CLUSTER}/{UID}/20240102-030405-i-1-join-cluster-0123abcd.log", b"a log\n")


def read_answers(release):
    """Return a release's answers, changed so that `watch` ends and the offer can be approved."""
    answers = json.loads((release / "answers.json").read_text())
    answers["progress"]["steps"][0]["status"] = "Done"
    answers["progress"]["stack_id"] = ""
    if change := answers["progress"].get("change"):
        change["phase"] = change["stages"][0]["status"] = "Done"
    answers["recover"] = copy.deepcopy(answers["offer"])
    answers["offer"]["offer"]["approved_by"] = ""
    answers["offer"]["offer"]["plan"].pop("source_answers", None)
    return answers


@asynccontextmanager
async def serving(release, folder):
    """Serve a release's data, and yield the environment variables with which a command reaches it."""
    answers = read_answers(release)
    creating = {"progress": {"phase": "Creating", "uid": CREATING}, "offer": {"uid": CREATING}}
    BackupStandIn.verified = answers["VerifyBackup"]
    with (
        current.start_cloud(folder / "cloud") as cloud,
        current.start_hook() as hook,
        serving_sources() as sources,
    ):
        async with current.start_temporal() as temporal:
            client = temporal.client
            address = client.service_client.config.target_host
            fill_bucket(
                current.configure_access(folder / "config", cloud, address, release / KEY_FILE), release
            )
            with (folder / "config").open("a") as config:
                yaml.safe_dump({"notifications": {"heartbeat": {"url": hook.url}}}, config)
            async with Worker(
                client,
                task_queue="wdrip",
                identity="1@host wdrip/0",
                workflows=[ClusterStandIn, BackupStandIn, VerifyStandIn, *objects.STAND_INS],
                workflow_runner=UnsandboxedWorkflowRunner(),
                deployment_config=current.versioning(BUILD),
            ):
                promote = SetWorkerDeploymentCurrentVersionRequest(
                    namespace=client.namespace, deployment_name="wdrip", build_id=BUILD
                )
                await until(lambda: client.workflow_service.set_worker_deployment_current_version(promote))
                for name, given in ((CLUSTER, answers), (CREATING, creating)):
                    await client.start_workflow("Cluster", given, id=name, task_queue="wdrip")

                async def are_listed():
                    found = await client.count_workflows(f"TemporalWorkerDeploymentVersion = 'wdrip:{BUILD}'")
                    return found.count == 2

                await until(are_listed)
                yield {"WDRIP_CONFIG": str(folder / "config"), "COLUMNS": "1000", **sources.environment}


def describe_value(label, value):
    """Yield a line with the JSON type of each leaf, or with its value if that is a word such as a `kind`."""
    if value in (None, [], {}):
        yield label
    elif isinstance(value, dict):
        for key, nested in value.items():
            yield from describe_value(f"{label}.{key}", nested)
    elif isinstance(value, list):
        for item in value:
            yield from describe_value(f"{label}[]", item)
    else:
        is_word = isinstance(value, str) and (
            re.fullmatch("[A-Za-z]+", value) or label.endswith("apiVersion")
        )
        yield f"{label}: {json.dumps(value) if is_word else type(value).__name__}"


def describe_command(run, command):
    """Yield the lines of one command. `run(arguments)` returns its exit code and standard output."""
    code, text = run(f"{command} -o json".split())
    if not text:
        return
    yield f"exit code of {command}: {code}"
    is_stream = command.startswith("watch")
    lines = {
        line
        for document in (text.splitlines() if is_stream else [text])
        for line in describe_value("", json.loads(document))
    }
    yield from (f"output of {command} {line}" for line in lines)
    if is_stream:
        return
    in_yaml = set(describe_value("", yaml.safe_load(run(f"{command} -o yaml".split())[1])))
    if lines <= in_yaml:
        yield f"output of {command} is the same in YAML"
    for form in ("table", "wide"):
        for header in re.findall(r"^[A-Z][A-Z -]+$", run(f"{command} -o {form}".split())[1], re.MULTILINE):
            for position, column in enumerate(re.split(" {2,}", header.strip()), 1):
                yield f"output of {command} {form} column {position} {column}"


def run_command(arguments):
    with redirect_stdout(io.StringIO()) as printed:
        return main(arguments), printed.getvalue()


def describe_commands():
    lines = {line for command in PRINTING for line in describe_command(run_command, command)}
    return lines | {f"exit code of {command}: {run_command(command.split())[0]}" for command in ENDING}


async def describe_outputs(folder):
    """Return the lines of all commands. A command that prints nothing has none."""
    write_all(folder / "documents")
    own = ("WDRIP_", "TEMPORAL_", "ALIBABA_")
    others = {name: value for name, value in os.environ.items() if not name.startswith(own)}
    async with serving(folder / "documents", folder) as environment:
        with patch.dict(os.environ, others | environment, clear=True):
            return await asyncio.to_thread(describe_commands)
