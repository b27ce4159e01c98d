"""What the world does not have or does not allow: one line with field and remedy, and nothing half-made."""

import json
import subprocess
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any
from uuid import uuid4

import oss2
import pytest
import yaml
from temporalio.client import WorkflowExecutionStatus

from starters import create, delete, get, watch
from starters.client import updates
from tests.e2e.in_process import InProcessStack
from tests.e2e.stack import BIN
from tests.existing_vpc import ExistingVpc
from tests.localcloud.running import STRANGER, wait_until
from tests.starters.errors import assert_invalid, error_line
from wdrip import names
from wdrip.clients.ecs import EcsClient, Instance
from wdrip.clients.oss import Bucket
from wdrip.clients.ros import RosClient
from wdrip.errors import InvalidInput
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.provider import Provider, WdripConfig

Output = pytest.CaptureFixture[str]

NOBODY = "http://127.0.0.1:1"
"""A loopback port on which nothing listens."""


def refusal(stage: InProcessStack, cluster: str, capsys: Output, **iaas: Any) -> str:
    """The one line with which the create is refused, with exit code 2; nothing of it may be left."""

    def change(document: dict[str, Any]) -> None:
        document["iaas"].update(iaas)

    file = stage.cluster_file(cluster, change)
    capsys.readouterr()
    assert create.main(["--config", file]) == 2
    return error_line(capsys)


def refused_cleanly(stage: InProcessStack, cluster: str, capsys: Output, **iaas: Any) -> str:
    """Like `refusal`, and nothing of it is left."""
    line = refusal(stage, cluster, capsys, **iaas)
    stage.assert_nothing_of(cluster)
    return line


@pytest.mark.parametrize(
    ("asked", "field", "named"),
    [
        ({"region": "cn-beijing", "zoneid": "cn-beijing-f"}, "iaas.region", ["cn-beijing", "cn-hangzhou"]),
        ({"zoneid": "cn-hangzhou-zz"}, "iaas.zoneid", ["cn-hangzhou-zz", "cn-hangzhou-k"]),
        ({"zones": ["cn-hangzhou-zz"]}, "iaas.zones", ["cn-hangzhou-zz", "choose one"]),
        ({"image": "no_such_image"}, "iaas.image", ["no_such_image", "choose one"]),
        ({"instance": "ecs.zz.large"}, "iaas.instance", ["ecs.zz.large", "choose one"]),
        ({"disk": {"size": "40G", "type": "cloud_auto"}}, "iaas.disk.type", ["cloud_auto", "cloud_ssd"]),
    ],
    ids=["region", "zone", "further zone", "image", "instance type", "disk type"],
)
def test_resources_that_the_cloud_does_not_offer_are_refused(
    asked: dict[str, Any], field: str, named: list[str], stage: InProcessStack, name: str, capsys: Output
) -> None:
    assert_invalid(refused_cleanly(stage, name, capsys, **asked), field, *named)


def test_a_vswitch_of_another_vpc_is_refused(stage: InProcessStack, name: str, capsys: Output) -> None:
    own, other = (ExistingVpc.create(stage.provider, nat=False) for _ in range(2))
    iaas = own.iaas
    iaas["vpc"]["vswitches"]["cn-hangzhou-j"] = other.vswitches["cn-hangzhou-j"]
    line = refused_cleanly(stage, name, capsys, **iaas)
    assert_invalid(line, "iaas.vpc.vswitches.cn-hangzhou-j", other.vpc_id, "choose one")


def test_a_version_that_no_package_has_lists_what_there_is(
    stage: InProcessStack, name: str, capsys: Output
) -> None:
    def newer(document: dict[str, Any]) -> None:
        document["kubernetes"]["version"] = "1.31.0"

    assert create.main(["--config", stage.cluster_file(name, newer)]) == 2
    assert_invalid(error_line(capsys), "kubernetes.version", "1.31", "1.20.2 (etcd 3.4.23")
    stage.assert_nothing_of(name)


def test_provider_with_an_unknown_region_is_refused(stage: InProcessStack, name: str, capsys: Output) -> None:
    stage.configure("value", "region", to="cn-nowhere")
    line = refusal(stage, name, capsys, region="cn-nowhere", zoneid="cn-nowhere-a")
    assert_invalid(line, "region", "another region")
    stage.reset()
    stage.assert_nothing_of(name)


@pytest.mark.parametrize(
    ("variable", "value", "field", "code"),
    [
        ("ID", "LTAInobody0000000000", "accessKeyId", "InvalidAccessKeyId"),
        ("SECRET", "not-the-secret", "accessKeySecret", "SignatureDoesNotMatch"),
    ],
)
def test_wrong_credentials_are_refused(
    variable: str,
    value: str,
    field: str,
    code: str,
    stage: InProcessStack,
    name: str,
    capsys: Output,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv(f"ALIBABA_CLOUD_ACCESS_KEY_{variable}", value)
    told = refused_cleanly(stage, name, capsys)
    assert_invalid(told, field, code)
    assert "not-the-secret" not in told


def test_wrong_credentials_of_the_worker_alone_are_reported(
    stage: InProcessStack, name: str, capsys: Output
) -> None:
    stage.worker_environment["ALIBABA_CLOUD_ACCESS_KEY_SECRET"] = "not-the-secret"
    line = refused_cleanly(stage, name, capsys)
    assert_invalid(line, "accessKeySecret", "SignatureDoesNotMatch")


@pytest.mark.parametrize("name_of_key", ["accessKeyId", "accessKeySecret"])
def test_missing_credentials_are_refused(
    name_of_key: str, stage: InProcessStack, name: str, capsys: Output
) -> None:
    stage.configure("value", name_of_key, to=None)
    line = refusal(stage, name, capsys)
    assert_invalid(line, f"providers[0].provider.value.{name_of_key}", "is missing")
    stage.reset()
    stage.assert_nothing_of(name)


@pytest.fixture
def skewed(stage: InProcessStack, monkeypatch: pytest.MonkeyPatch) -> InProcessStack:
    """The cloud's clock is twenty minutes ahead: its signature checks allow fifteen."""
    ahead = lambda: datetime.now(UTC) + timedelta(minutes=20)  # noqa: E731 - it is the cloud's clock
    monkeypatch.setattr(stage.cloud.context, "clock", ahead)
    return stage


def test_a_wrong_clock_is_reported_by_the_signature_check(
    skewed: InProcessStack, name: str, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    line = refusal(skewed, name, capsys)
    assert_invalid(line, "system clock", "RequestTimeTooSkewed", "NTP")
    monkeypatch.undo()
    skewed.assert_nothing_of(name)


@pytest.mark.parametrize(
    "ask",
    [
        lambda provider: EcsClient(provider).zones(),
        lambda provider: RosClient(provider).find_stack("c"),
        lambda provider: Bucket(provider).ensure(),
    ],
    ids=["ecs", "ros", "oss"],
)
def test_every_service_refuses_a_wrong_clock(ask: Callable[[Any], object], skewed: InProcessStack) -> None:
    with pytest.raises(InvalidInput) as refused:
        ask(skewed.provider)
    assert refused.value.field == "system clock"


def test_bucket_of_another_account_is_refused(stage: InProcessStack, name: str, capsys: Output) -> None:
    foreign = f"foreign-{uuid4().hex[:12]}"
    auth = oss2.Auth(STRANGER.access_key_id, STRANGER.access_key_secret)
    theirs = oss2.Bucket(auth, stage.cloud.access.oss, foreign, is_path_style=True)
    theirs.create_bucket()
    stage.configure("value", "bucketName", to=foreign)

    line = refusal(stage, name, capsys)

    assert_invalid(line, "bucketName", foreign)
    assert list(oss2.ObjectIterator(theirs)) == []
    assert stage.workflow_status(name) is None


def test_name_that_is_in_the_index_is_refused(stage: InProcessStack, name: str, capsys: Output) -> None:
    """Perhaps from a Temporal server that is gone: no workflow knows of it."""
    stage.bucket.put(names.cluster_key(name), b"{}")
    line = refusal(stage, name, capsys)
    assert_invalid(line, "clusterid", f"{name} already exists", "wdrip-index")
    stage.bucket.delete(names.cluster_key(name))
    stage.assert_nothing_of(name)


def test_name_of_a_foreign_stack_is_refused(stage: InProcessStack, name: str, capsys: Output) -> None:
    ros = RosClient(stage.provider)
    template = {
        "ROSTemplateFormatVersion": "2015-09-01",
        "Resources": {"Handle": {"Type": "ALIYUN::ROS::WaitConditionHandle"}},
    }
    stack_id = ros.create_stack(name, template, {}, uuid4().hex, {})

    line = refusal(stage, name, capsys)

    assert_invalid(line, "clusterid", f"ROS stack {name}")
    assert ros.find_stack(name) == stack_id, "the stack is not ours to touch"


@pytest.mark.parametrize("service", ["ecs", "ros", "oss"])
def test_a_cloud_that_cannot_be_reached_is_refused_and_not_waited_for(
    service: str, stage: InProcessStack, name: str, capsys: Output
) -> None:
    stage.configure("value", "endpoints", service, to=NOBODY)

    line = refusal(stage, name, capsys)

    assert_invalid(line, "endpoints", "127.0.0.1:1", "nothing listens")
    stage.reset()
    stage.assert_nothing_of(name)


def test_an_outage_of_a_moment_is_waited_out(stage: InProcessStack, name: str, capsys: Output) -> None:
    """A cloud that answers 503 is not bad input: here it is back for the third try."""
    stage.cloud.admin.add_fault(
        "ecs", "DescribeZones", "error", status=503, code="ServiceUnavailable", count=2
    )
    line = refused_cleanly(stage, name, capsys, image="no_such_image")
    assert line.startswith("wdrip: iaas.image: ")
    assert stage.cloud.admin.faults() == []


def test_unknown_temporal_namespace_is_reported(stage: InProcessStack, name: str, capsys: Output) -> None:
    stage.configure("temporal", "namespace", to="nowhere")
    line = refusal(stage, name, capsys)
    assert_invalid(line, "temporal.namespace", "nowhere", stage.backend.address)
    stage.reset()
    stage.assert_nothing_of(name)


def test_worker_that_just_died_is_detected(
    stage: InProcessStack, name: str, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Temporal still lists it, so only the missing response shows that it is dead."""
    monkeypatch.setattr(names, "TASK_QUEUE", f"dead-{name}")
    monkeypatch.setattr(updates, "UNANSWERED_SECONDS", 1.0)
    monkeypatch.setattr(updates, "SIGN_OF_LIFE", timedelta(seconds=2))
    stage.backend.leave_dead_worker(f"dead-{name}")

    line = refused_cleanly(stage, name, capsys)

    assert_invalid(line, "temporal.address", "no worker", f"dead-{name}", stage.backend.address)
    assert stage.workflow_status(name) is WorkflowExecutionStatus.TERMINATED


@pytest.mark.parametrize(
    "ask",
    [
        lambda cluster, folder: watch.main(["--name", cluster]),
        lambda cluster, folder: get.main(["--name", cluster]),
        lambda cluster, folder: get.main(["-r", "kubeconfig", "-n", cluster, "-w", str(folder / "config")]),
        lambda cluster, folder: delete.main(["--name", cluster, "--yes"]),
    ],
    ids=["watch", "get", "kubeconfig", "delete"],
)
def test_commands_refuse_an_unknown_cluster(
    ask: Callable[[str, Any], int], stage: InProcessStack, name: str, tmp_path: Any, capsys: Output
) -> None:
    assert ask(name, tmp_path) == 2
    assert_invalid(error_line(capsys), "--name", f"no cluster `{name}`", "`wdrip get`")
    assert list(tmp_path.iterdir()) == []
    stage.assert_nothing_of(name)


def add_staging(stage: InProcessStack) -> Provider:
    """A second context of the configuration, `staging`, with a bucket of its own on the same cloud."""
    document = yaml.safe_load(stage.config.read_text(encoding="utf-8"))
    (provider,) = document["providers"]
    value = {**provider["provider"]["value"], "bucketName": "wdrip-staging"}
    key = "alibaba.staging"
    document["providers"].append({"name": key, "provider": {**provider["provider"], "value": value}})
    document["contexts"].append({"name": "staging", "context": {"provider-key": key}})
    stage.config.write_text(yaml.safe_dump(document), encoding="utf-8")
    return WdripConfig.load({"WDRIP_CONFIG": str(stage.config)}).provider(key)


def test_cluster_being_created_is_not_created_again_or_deleted_by_another_context(
    stage: InProcessStack, name: str, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    bucket = Bucket(add_staging(stage))
    stage.runtime.endless.add("install-package")
    assert create.main(["--config", stage.cluster_file(name)]) == 0
    assert wait_until(lambda: bool(stage.commands(name, "install-package")), 60)
    assert_invalid(refusal(stage, name, capsys), "clusterid", f"{name} already exists")

    prod = ClusterRecord.model_validate_json(stage.bucket.get(names.cluster_key(name)) or b"")
    bucket.ensure()
    theirs = prod.model_copy(update={"uid": "staging-uid", "provider": "alibaba.staging"})
    bucket.put(names.cluster_key(name), theirs.model_dump_json(by_alias=True).encode())

    with monkeypatch.context() as chosen:
        chosen.setenv("WDRIP_CONTEXT", "staging")
        for entry in ("staging's own", "none"):
            assert delete.main(["--name", name, "--yes", "--force"]) == 2, entry
            assert f"uid {prod.uid}" in capsys.readouterr().err.splitlines()[-1], entry
            bucket.delete(names.cluster_key(name))

    assert [instance.status for instance in _instances(stage, name)] == ["Running"]
    assert stage.workflow_status(name) is WorkflowExecutionStatus.RUNNING
    assert delete.main(["--name", name, "--yes", "--force", "--wait"]) == 0
    stage.assert_nothing_of(name)


def _instances(stage: InProcessStack, cluster: str) -> list[Instance]:
    return EcsClient(stage.provider).instances(tags={names.TAG_CLUSTER: cluster})


def test_other_systems_read_the_uid_and_send_it(stage: InProcessStack, name: str) -> None:
    """By Temporal's own command, as docs/reference/deployment/other-systems.md shows it."""
    stage.runtime.endless.add("install-package")
    assert create.main(["--config", stage.cluster_file(name)]) == 0

    record = json.loads(
        temporal(stage, "query", "--workflow-id", name, "--type", "record", "--output", "json")
    )
    found = record["queryResult"][0]
    delete_it = ("update", "execute", "--workflow-id", name, "--name", "delete", "--input")
    refused = temporal(stage, *delete_it, '{"force": true}', fails=1)
    assert "uid: is missing" in refused
    request = {"force": True, "uid": found["uid"], "provider": found["provider"]}
    temporal(stage, *delete_it, json.dumps(request))

    assert watch.main(["--name", name]) == 0
    stage.assert_nothing_of(name)


def temporal(stage: InProcessStack, *arguments: str, fails: int = 0) -> str:
    """Run `temporal workflow …`; what it says on either stream. Asserts the exit code `fails`."""
    command = [str(BIN / "temporal"), "workflow", *arguments, "--address", stage.backend.address]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    assert done.returncode == fails, done
    return done.stdout + done.stderr
