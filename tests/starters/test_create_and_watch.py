"""`wdrip create`, `watch` and `delete`: outcomes, one line for each failure, and no leaked secret."""

import asyncio
from typing import Any

import pytest
from temporalio.client import Client
from temporalio.service import RPCError, RPCStatusCode

from starters import create, delete, watch
from starters.client import temporal
from tests.starters.conftest import TOKEN, User
from tests.starters.errors import assert_invalid, error_line
from tests.starters.terminal import in_terminal
from tests.world.world import Fault
from wdrip import names
from wdrip.errors import PermanentError
from wdrip.models.config.manifests import unpack_manifests
from wdrip.security.encryption import decrypt_object, load_key
from workflows.create.steps import API_ACCESS, CREATE_STEPS, MANIFESTS, OPTIONAL_ADDONS, PRIVATE_ENDPOINT

Output = pytest.CaptureFixture[str]


@pytest.fixture
def offline(user_without_worker: User) -> User:
    """For commands that end before they need a worker."""
    return user_without_worker


def _transit(user: User) -> list[str]:
    return [entry.key for entry in user.bucket.list(names.TRANSIT_PREFIX)]


def test_create_returns_when_accepted_and_watch_prints_every_step(
    user: User, name: str, capsys: Output
) -> None:
    assert create.main(["--config", user.cluster_file(name)]) == 0

    captured = capsys.readouterr()
    assert f"wdrip watch --name {name}" in captured.err
    assert "note: a note" in captured.err
    assert watch.main(["--name", name]) == 0
    out = capsys.readouterr().out
    assert "(Start etcd with TLS) [Done, " in out
    assert "(Record the endpoints) [Done, " in out
    assert "\x1b" not in out
    _assert_terminal_shows_every_step_within_its_width(name)


def _assert_terminal_shows_every_step_within_its_width(name: str) -> None:
    columns = 80
    queue = f"from wdrip import names; names.TASK_QUEUE = {names.TASK_QUEUE!r}"
    ended = in_terminal("watch", name, columns=columns, lines=24, before=queue)
    assert ended.code == 0, ended.text
    # The output contains every redraw; only the last frame counts.
    frame = "NAME" + ended.text.rpartition("NAME")[2]
    for step in (
        step
        for step in CREATE_STEPS
        if step not in (MANIFESTS, OPTIONAL_ADDONS, PRIVATE_ENDPOINT, API_ACCESS)
    ):
        assert step.title in " ".join(frame.split())
    table = [line for line in frame.splitlines() if not line.startswith(("I", "wdrip"))]
    assert max(len(line) for line in table) <= columns


def _audited(document: dict[str, Any]) -> None:
    document["kubernetes"]["auditPolicyFile"] = "audit.yaml"


@pytest.mark.parametrize(
    ("policy", "message"),
    [
        (None, "kubernetes.auditPolicyFile: "),
        ("apiVersion: audit.k8s.io/v1\nkind: Policy\nrules:\n- level: All\n", "rules[0].level: "),
        ("apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: []\n", "rules: is empty"),
    ],
)
def test_unusable_audit_policy_is_bad_input(
    policy: str | None, message: str, offline: User, name: str, capsys: Output
) -> None:
    file = offline.cluster_file(name, _audited)
    if policy:
        (offline.home / "audit.yaml").write_text(policy)
    assert create.main(["--config", file]) == 2
    assert message in error_line(capsys)


def _with_manifests(document: dict[str, Any]) -> None:
    document["addons"] = {"manifests": ["ccm.yaml"]}


def test_create_sends_the_files_beside_the_configuration_and_wait_follows_to_the_end(
    user: User, name: str, capsys: Output
) -> None:
    file = user.cluster_file(name, lambda document: (_audited(document), _with_manifests(document)))
    (user.home / "audit.yaml").write_text(
        "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules:\n- level: Metadata\n"
    )
    (user.home / "ccm.yaml").write_text(
        "apiVersion: v1\nkind: Secret\nmetadata: {name: ccm}\nstringData: {key: very-secret}\n"
    )
    user.config.chmod(0o644)

    assert create.main(["--config", file, "--wait"]) == 0

    log, record = capsys.readouterr().err, user.world.index[name]
    assert "create done, Running" in log
    assert user.config.stat().st_mode & 0o777 == 0o600, "a configuration that others can read becomes private"
    assert record.config.kubernetes.audit_policy.rules[0].level == "Metadata"
    assert log.count("note: a note") == 1, "a note of the acceptance is not repeated at the end"
    reference = user.world.uploaded_manifests
    encrypted = user.bucket.get(reference)
    assert b"very-secret" not in encrypted, "manifests reach the worker encrypted"
    manifests = unpack_manifests(decrypt_object(encrypted, load_key(user.provider), reference))
    assert [item.description for item in manifests] == ["ccm.yaml: Secret ccm"]


def test_a_rejected_manifest_fails_the_create_but_the_cluster_stays(
    user: User, name: str, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(user.world, "rejected_manifests", ["ccm.yaml: Pod ccm: invalid"])
    (user.home / "ccm.yaml").write_text("{apiVersion: v1, kind: Pod, metadata: {name: ccm}}")
    assert create.main(["--config", user.cluster_file(name, _with_manifests), "--wait"]) == 1
    assert "ccm.yaml: Pod ccm: invalid" in error_line(capsys)
    assert user.world.index[name].phase == "Running"


def test_manifests_that_do_not_parse_are_bad_input_and_leave_nothing(
    offline: User, name: str, capsys: Output
) -> None:
    before = _transit(offline)
    file = offline.cluster_file(name, _with_manifests)
    (offline.home / "ccm.yaml").write_text("apiVersion: v1\nkind: Secret\n")
    assert create.main(["--config", file]) == 2
    assert_invalid(error_line(capsys), "addons.manifests[0]", "document 1", "ccm.yaml", "metadata.name")
    assert _transit(offline) == before


def test_failed_create_reports_the_reason_and_exits_1(user: User, name: str, capsys: Output) -> None:
    user.world.fail("start_first_etcd", Fault.REFUSED)

    assert create.main(["--config", user.cluster_file(name), "--wait"]) == 1

    assert "start_first_etcd was refused" in error_line(capsys)
    assert watch.main(["--name", name]) == 1
    assert "Start etcd with TLS" in error_line(capsys)


async def _history(address: str, name: str) -> str:
    client = await Client.connect(address)
    history = await client.get_workflow_handle(name).fetch_history()
    return "".join(str(event) for event in history.events)


def test_the_files_token_never_leaves_the_command(user: User, name: str, capsys: Output) -> None:
    before = _transit(user)
    user.world.fail("issue_secrets", Fault.HANGS)

    assert create.main(["--config", user.cluster_file(name)]) == 0

    assert _transit(user) == before
    history = asyncio.run(_history(user.temporal_address, name))
    assert "ecs.c6.xlarge" in history
    assert TOKEN not in history
    assert TOKEN not in capsys.readouterr().err


def test_existing_cluster_is_rejected_and_the_uploaded_manifests_deleted(
    user: User, name: str, capsys: Output
) -> None:
    user.start_cluster(name)
    # Only the workflow knows the name, so the manifests are uploaded before the request is rejected.
    user.bucket.delete(names.cluster_key(name))
    (user.home / "ccm.yaml").write_text("{apiVersion: v1, kind: Namespace, metadata: {name: ccm}}")
    before = _transit(user)

    assert create.main(["--config", user.cluster_file(name, _with_manifests)]) == 2

    assert_invalid(error_line(capsys), "clusterid", f"{name} already exists; ")
    assert _transit(user) == before


TYPOS = {
    "iaas.region": ("cn-beijing", "cn-beijing", "cn-hangzhou"),
    "iaas.instance": ("ecs.c6.xlagre", "ecs.c6.xlagre"),
    "iaas.zoneid": ("cn-hangzhou-x", "cn-hangzhou-x"),
    "iaas.image": ("centos_7", "centos_7"),
    "kubernetes.version": ("1.99.0", "1.99"),
}
"""By field: the value, and what the error names."""


def test_typo_is_refused_before_a_workflow_starts(user: User, name: str, capsys: Output) -> None:
    for path, (value, *named) in TYPOS.items():

        def change(document: dict[str, Any], path: str = path, value: str = value) -> None:
            part, field = path.split(".")
            document[part][field] = value
            if field == "region":
                document[part]["zoneid"] = f"{value}-k"

        assert create.main(["--config", user.cluster_file(name, change)]) == 2, path
        assert_invalid(error_line(capsys), path, *named)
        assert not asyncio.run(_workflow_exists(user.temporal_address, name)), path
        assert _transit(user) == [], path


async def _workflow_exists(address: str, name: str) -> bool:
    client = await Client.connect(address)
    try:
        await client.get_workflow_handle(name).describe()
    except RPCError as error:
        assert error.status is RPCStatusCode.NOT_FOUND
        return False
    return True


def test_error_found_only_by_the_worker_is_one_line(
    user: User, name: str, monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    def not_allowed(*_: object) -> None:
        raise PermanentError("this user may not ask ECS")

    monkeypatch.setattr("activities.create.checklist.require_offered", not_allowed)

    def elsewhere(document: dict[str, Any]) -> None:
        document["iaas"].update(region="cn-nowhere", zoneid="cn-nowhere-k")

    assert create.main(["--config", user.cluster_file(name, elsewhere)]) == 2
    assert_invalid(error_line(capsys), "iaas.region", "cn-nowhere", "; use cn-hangzhou")


@pytest.mark.parametrize(
    ("path", "value", "field"),
    [
        ("networks", {}, "networks"),
        ("network.podcidr", "172.16.0.300/16", "network.podcidr"),
        ("network.svccidr", "172.16.8.0/20", "podcidr"),
        ("network.netMask", "25", "network.netMask"),
        ("network.netMask", 16, "netMask"),
        ("kubernetes.kubeadmToken", "secret", "kubernetes.kubeadmToken"),
        ("clusterid", "Bad_Name", "clusterid"),
        ("iaas.zoneid", "cn-beijing-h", "iaas.zoneid"),
        ("iaas.disk.type", "floppy", "iaas.disk.type"),
        ("iaas.disk.size", "3T", "iaas.disk.size"),
    ],
)
def test_bad_cluster_file_is_one_line_with_the_field(
    path: str, value: object, field: str, offline: User, name: str, capsys: Output
) -> None:
    def change(document: dict[str, Any]) -> None:
        *parents, last = path.split(".")
        for parent in parents:
            document = document[parent]
        document[last] = value

    assert create.main(["--config", offline.cluster_file(name, change)]) == 2

    line = error_line(capsys)
    assert field in line.split(": ")[1]
    assert line.count("; ") >= 1
    assert "secret" not in line


def test_missing_cluster_file(offline: User, capsys: Output) -> None:
    assert create.main(["--config", str(offline.home / "none.yaml")]) == 2
    assert error_line(capsys).startswith("wdrip: --config: ")


def test_missing_configuration_file(
    offline: User, name: str, monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    monkeypatch.setenv("WDRIP_CONFIG", str(offline.home / "none"))
    assert create.main(["--config", offline.cluster_file(name)]) == 2
    assert_invalid(error_line(capsys), str(offline.home / "none"), "no configuration file")


@pytest.mark.parametrize("command", ["create", "watch", "delete"])
def test_unreachable_temporal(
    command: str, offline: User, name: str, monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    monkeypatch.setenv("TEMPORAL_ADDRESS", "127.0.0.1:1")
    outcome = {
        "create": lambda: create.main(["--config", offline.cluster_file(name)]),
        "watch": lambda: watch.main(["--name", name]),
        "delete": lambda: delete.main(["--name", name, "--yes"]),
    }[command]()
    assert outcome == 2
    assert_invalid(error_line(capsys), "temporal.address", "no Temporal server", "127.0.0.1:1", "wdrip up")


def test_missing_worker_is_reported_before_anything_is_uploaded(
    offline: User, name: str, monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    monkeypatch.setattr(temporal, "_WORKER_SECONDS", 0.1)
    monkeypatch.setattr(names, "TASK_QUEUE", "nobody-polls-this")
    before = _transit(offline)

    assert create.main(["--config", offline.cluster_file(name)]) == 2

    assert_invalid(error_line(capsys), "temporal.address", "no worker", "nobody-polls-this")
    assert _transit(offline) == before


def test_watch_of_an_unknown_cluster(user: User, name: str, capsys: Output) -> None:
    assert watch.main(["--name", name]) == 2
    assert_invalid(error_line(capsys), "--name", f"no cluster `{name}`")


def test_delete_removes_the_cluster(user: User, name: str, capsys: Output) -> None:
    user.start_cluster(name)
    user.bucket.delete(names.cluster_key(name))

    assert delete.main(["--name", name, "--yes", "--wait"]) == 0

    assert "delete done, Deleted" in capsys.readouterr().err
    assert "remove_backups" not in user.world.calls, "backups are retained by default"
    assert name not in user.world.index


@pytest.mark.parametrize(("flags", "removed"), [(["--keep-backups"], False), (["--delete-backups"], True)])
def test_backups_are_deleted_only_on_request(user: User, name: str, flags: list[str], removed: bool) -> None:
    user.start_cluster(name)
    assert delete.main(["--name", name, "--yes", "--wait", *flags]) == 0
    assert ("remove_backups" in user.world.calls) is removed


def test_delete_by_the_index_entry_alone(user: User, name: str, capsys: Output) -> None:
    user.add_cluster(name)

    assert delete.main(["--name", name, "--yes", "--wait"]) == 0

    assert name not in user.world.index


def test_delete_during_create_needs_force(user: User, name: str, capsys: Output) -> None:
    user.world.fail("init_control_plane", Fault.HANGS)
    assert create.main(["--config", user.cluster_file(name)]) == 0
    capsys.readouterr()

    assert delete.main(["--name", name, "--yes"]) == 2
    assert "is still being created" in error_line(capsys)
    assert delete.main(["--name", name, "--yes", "--force", "--wait"]) == 0
    assert name not in user.world.index


def test_delete_of_an_unknown_cluster(user: User, name: str, capsys: Output) -> None:
    assert delete.main(["--name", name, "--yes"]) == 2
    assert_invalid(error_line(capsys), "--name", f"no cluster `{name}`")


def test_delete_without_a_terminal_requires_yes(offline: User, name: str, capsys: Output) -> None:
    assert delete.main(["--name", name]) == 2
    assert "add --yes" in error_line(capsys)
