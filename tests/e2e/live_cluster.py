"""A cluster on real machines, and what a user can do to it with kubectl and the cloud's console."""

import json
import socket
import subprocess
from collections.abc import Callable, Mapping
from datetime import datetime
from pathlib import Path
from typing import Any
from uuid import uuid4

from alibabacloud_ecs20140526 import models
from alibabacloud_ecs20140526.client import Client

from tests.e2e.stack import Stack
from tests.e2e.writer import Writer, tls_context
from wdrip import names
from wdrip.clients.alibaba import sdk_config
from wdrip.clients.ecs import EcsClient, Instance
from wdrip.clients.ecs_assistant import CommandResult
from wdrip.models.reconcile.members import EtcdMember
from wdrip.nodes.etcd_operations import list_etcd_members
from wdrip.nodes.launcher import launch
from wdrip.nodes.reports import read_report

NAME = "kept"
POOL = "default-nodepool"
WORKERS = 5
"""How many the fixture `with_workers` has."""
JOINED_SECONDS = 600.0
"""For one more master on a busy host of two cores; 45 s on an idle one."""

_ETCDCTL = """#!/bin/bash
set -euo pipefail
cd /etc/etcd/pki
export ETCDCTL_API=3 ETCDCTL_CACERT=ca.crt ETCDCTL_CERT=server.crt ETCDCTL_KEY=server.key
export ETCDCTL_ENDPOINTS={endpoints}
"""

Json = Mapping[str, Any]


class LiveCluster:
    """A running cluster; `growth` wrote while it grew from one master to three."""

    def __init__(
        self, stack: Stack, kubeconfig: Path, name: str = NAME, kubectl_program: Path | None = None
    ) -> None:
        self.stack = stack
        self.kubeconfig = kubeconfig
        self.name = name
        self.program = kubectl_program or stack.kubectl_program
        self.growth = Writer(kubeconfig)
        self.ecs = EcsClient(stack.provider)

    # --- a user with kubectl --------------------------------------------------------------------

    def kubectl(self, *arguments: str, stdin: str | None = None) -> str:
        """Standard output of a successful `kubectl`."""
        return self.stack.kubectl(self.kubeconfig, *arguments, stdin=stdin, program=self.program)

    def refusal(self, *arguments: str, stdin: str | None = None) -> str:
        """Standard error of a `kubectl` that is refused."""
        command = [str(self.program), "--kubeconfig", str(self.kubeconfig), *arguments]
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False, timeout=60)
        assert done.returncode != 0, done.stdout
        return done.stderr

    def edit(self, change: str, *what: str) -> str:
        """Run `kubectl edit` with the sed script `change` as the editor."""
        return self.stack.kubectl_edit(self.kubeconfig, change, *what, program=self.program)

    def scale_masters(self, count: int) -> None:
        """Ask for so many masters."""
        self.kubectl("scale", "masterset", "masterset", "--replicas", str(count))

    def scale_pool(self, count: int) -> None:
        """Ask for so many workers in the default pool."""
        self.kubectl("scale", "nodepool", POOL, "--replicas", str(count))

    def get(self, *what: str) -> Json:
        """An object, or a list of them, as JSON."""
        found: Json = json.loads(self.kubectl("get", *what, "-o", "json"))
        return found

    def condition(self, type_: str, kind: str = "masterset", name: str = "masterset") -> Json:
        """The object's condition of that type; empty if it has none."""
        conditions = self.get(kind, name).get("status", {}).get("conditions", ())
        return next((condition for condition in conditions if condition["type"] == type_), {})

    def ready_nodes(self, selector: str) -> list[str]:
        """Names of the Nodes with these labels that are Ready and take pods."""
        return [
            node["metadata"]["name"]
            for node in self.get("nodes", "-l", selector)["items"]
            if any(
                condition["type"] == "Ready" and condition["status"] == "True"
                for condition in node["status"]["conditions"]
            )
            and not node["spec"].get("unschedulable")
        ]

    # --- the cloud's console --------------------------------------------------------------------

    def machines(self, role: str, pool: str = "") -> list[Instance]:
        """The cluster's machines of a role, the oldest address first."""
        tags = {
            names.TAG_CLUSTER: self.name,
            names.TAG_ROLE: role,
            **({names.TAG_NODE_POOL: pool} if pool else {}),
        }
        return sorted(
            self.ecs.instances(tags=tags), key=lambda each: [int(part) for part in each.private_ip.split(".")]
        )

    def masters(self) -> list[Instance]:
        """The machines of the masters."""
        return self.machines(names.ROLE_MASTER)

    def untag(self, instance_id: str) -> None:
        """Take all its tags from a machine."""
        provider = self.stack.provider
        request = models.UntagResourcesRequest(
            region_id=provider.region, resource_type="instance", resource_id=[instance_id], all=True
        )
        Client(sdk_config(provider, provider.endpoints.ecs)).untag_resources(request)

    def on(self, instance_id: str, script: str, seconds: int = 60) -> CommandResult:
        """What a bash script on the machine comes to, sent through Cloud Assistant."""
        invocation = self.ecs.run_command(
            instance_id, script, name="test", timeout_seconds=seconds, client_token=uuid4().hex
        )
        found: list[CommandResult] = []

        def ended() -> bool:
            result = self.ecs.command_result(invocation, instance_id)
            if result is not None and result.finished:
                found.append(result)
            return bool(found)

        self.stack.until(ended, seconds + 30, f"a command on {instance_id}")
        return found[0]

    def succeed(self, instance_id: str, script: str, seconds: int = 60) -> str:
        """The output of a bash script on the machine. Asserts success."""
        result = self.on(instance_id, script, seconds)
        assert result.exit_code == 0, result.output
        return result.output

    def with_etcdctl(self, script: str, seconds: int = 60) -> str:
        """The output of a bash script on a master, where `etcdctl` reaches every member. Asserts success."""
        masters = self.masters()
        endpoints = ",".join(f"https://{master.private_ip}:2379" for master in masters)
        return self.succeed(masters[0].instance_id, _ETCDCTL.format(endpoints=endpoints) + script, seconds)

    # --- how it is ------------------------------------------------------------------------------

    def operations(self) -> list[Json]:
        """What was done to the cluster, oldest first; without what changes nothing in it."""
        done: list[Json] = json.loads(
            self.stack.wdrip("get", "-r", "operations", "-n", self.name, "-o", "json").out
        )["items"]
        return [item for item in done if item["what"] not in ("CompareData", "backup")]

    def steps(self, since: datetime) -> list[str]:
        """The kinds of operations since then, oldest first, whatever came of them."""
        return [
            operation["what"]
            for operation in self.operations()
            if datetime.fromisoformat(operation["started"]) >= since
        ]

    def done_to(self, subject: str, since: datetime) -> list[str]:
        """The kinds of successful operations on a machine since then."""
        return [
            operation["what"]
            for operation in self.operations()
            if subject in operation["subject"]
            and operation["outcome"] == "done"
            and datetime.fromisoformat(operation["started"]) >= since
        ]

    def await_step(self, subject: str, step: str, since: datetime) -> None:
        """Wait until an operation of that kind on a machine has succeeded."""
        self.stack.until(lambda: step in self.done_to(subject, since), JOINED_SECONDS, f"{step} of {subject}")

    def await_healthy(self, count: int, seconds: float = JOINED_SECONDS) -> None:
        """Like `await_masters`, where the MasterSet may not show a fault yet."""

        def healthy() -> bool:
            self.await_masters(count, 1)
            return True

        self.stack.until(answered(healthy), seconds, f"{count} healthy masters")

    def await_status(self, code: int, naming: str = "") -> None:
        """Wait until `wdrip status` exits with that code, and its output has that name."""
        shown = answered(lambda: naming in self.stack.wdrip("status", self.name, fails=code).out)
        self.stack.until(shown, 400, f"`wdrip status` to exit with {code} and name {naming!r}")

    def await_masters(self, count: int, seconds: float) -> None:
        """Wait until the MasterSet says so, then see that machines, Nodes, etcd and load balancer are so."""
        settled = answered(lambda: self._settled("masterset", "masterset", count))
        self.stack.until(settled, seconds, f"{count} masters")
        machines = self.masters()
        assert len(machines) == count
        expected = sorted(names.node_name(machine.private_ip, machine.instance_id) for machine in machines)
        assert sorted(self.ready_nodes("node-role.kubernetes.io/control-plane")) == expected
        members = self.members()
        assert sorted(member.name for member in members) == expected
        assert all(not member.learner and member.health == "healthy" for member in members), members
        assert len([member for member in members if member.leader]) == 1
        addresses = {machine.private_ip for machine in machines}
        self.stack.until(lambda: self.serving(addresses) == addresses, 30, f"requests to reach {addresses}")

    def await_pool(self, pool: str, count: int, seconds: float) -> None:
        """Wait until the NodePool says so, then see that machines and Nodes are so."""
        settled = answered(lambda: self._settled("nodepool", pool, count))
        self.stack.until(settled, seconds, f"{count} in {pool}")
        machines = self.machines(names.ROLE_WORKER, pool)
        expected = sorted(names.node_name(machine.private_ip, machine.instance_id) for machine in machines)
        assert len(machines) == count
        assert sorted(self.ready_nodes(f"{names.TAG_NODE_POOL}={pool}")) == expected

    def members(self) -> tuple[EtcdMember, ...]:
        """Return etcd's members, as a master lists them."""
        told = self.on(self.masters()[0].instance_id, "".join(launch(list_etcd_members(), 20)))
        found = read_report(told.output)
        assert found is not None, told.output
        return found

    def served_until(self, instance_id: str) -> datetime:
        """When the certificate ends with which that master's API server answers."""
        served = "openssl s_client -connect 127.0.0.1:6443 </dev/null 2>/dev/null"
        printed = self.succeed(instance_id, f"{served} | openssl x509 -noout -enddate -dateopt iso_8601")
        return datetime.fromisoformat(printed.strip().removeprefix("notAfter="))

    def serving(self, among: set[str]) -> set[str]:
        """Return the addresses of the masters behind the load balancer, or none if a connection fails.

        A master is recognized by the Node name in its certificate, which also has the first master's address.
        """
        host, port, context = tls_context(self.kubeconfig)
        seen: set[str] = set()
        for _ in range(8 * len(among)):
            try:
                with (
                    socket.create_connection((host, port), timeout=5) as raw,
                    context.wrap_socket(raw, server_hostname=host) as connection,
                ):
                    certificate: Any = connection.getpeercert()
            except OSError:
                # An API server that is starting accepts connections before it answers them.
                return set()
            seen |= {value for kind, value in certificate["subjectAltName"] if kind == "DNS"}
        return {
            master.private_ip
            for master in self.masters()
            if names.node_name(master.private_ip, master.instance_id) in seen
        }

    def admits(self, source: str) -> bool:
        """Whether the load balancer lets a connection from this address of the host through."""
        host, port, context = tls_context(self.kubeconfig)
        try:
            with socket.create_connection((host, port), 10, (source, 0)) as plain:
                context.wrap_socket(plain, server_hostname=host).close()
        except OSError:
            return False
        return True

    def _settled(self, kind: str, name: str, count: int) -> bool:
        found = self.get(kind, name)
        status = found.get("status", {})
        seen = [status.get(item) for item in ("observedGeneration", "phase", "replicas", "readyReplicas")]
        return seen == [found["metadata"]["generation"], "Ready", count, count]


def answered(question: Callable[[], bool]) -> Callable[[], bool]:
    """The question, with the answer no while the API server is away."""

    def asked() -> bool:
        try:
            return question()
        except AssertionError:
            return False

    return asked
