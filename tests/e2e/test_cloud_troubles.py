"""Cloud errors during a create are retried or reported, and nothing billed is left."""

from itertools import cycle
from typing import Any

import pytest

from activities.runtime.interceptor import translate
from starters import create, delete, watch
from starters import key as key_command
from starters.client.session import find_record
from tests.credential_server import credential_server
from tests.e2e.conftest import ExampleConfig
from tests.e2e.in_process import InProcessStack
from tests.e2e.leftovers import assert_nothing_left
from tests.e2e.stack import Stack
from tests.localcloud.running import wait_until
from tests.starters.errors import error_line
from wdrip import failures, names
from wdrip.clients.credentials.policy import least_policy
from wdrip.clients.ecs import EcsClient
from wdrip.clients.oss import Bucket
from wdrip.clients.ros import RosClient
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.package import PackageIndex
from wdrip.nodes.launcher import ExitCode
from wdrip.package import OLDEST_VERSION

Output = pytest.CaptureFixture[str]

STOP = (1, "etcd: bind: address already in use")
"""Ends a create at its first operation after the package: whatever came before has passed."""


def failure(stage: InProcessStack, cluster: str, capsys: Output) -> str:
    """What a create that is followed to its end says of its failure; nothing of it may be left."""
    capsys.readouterr()
    assert create.main(["--config", stage.cluster_file(cluster), "--wait"]) == 1
    message = capsys.readouterr().err.partition(f"wdrip: create of {cluster} failed: ")[2]
    assert message
    stage.assert_nothing_of(cluster)
    return message


SERVER_ERRORS = {
    "internal error": {"effect": "error", "status": 500, "code": "InternalError"},
    "unavailable": {"effect": "error", "status": 503, "code": "ServiceUnavailable"},
    "gateway's page": {"effect": "error", "status": 502, "body": "<html>Bad Gateway</html>"},
}
"""The clients raise the same error for each, so one create meets them in turn."""

PASSING = {
    "throttled": [{"effect": "throttle", "retry_after": 100}],
    "server errors": list(SERVER_ERRORS.values()),
}
"""Troubles that pass by themselves."""

CALLS = [
    ("ecs", "DescribeZones"),
    ("ros", "CreateStack"),
    ("ros", "GetStack"),
    ("ecs", "RunInstances"),
    ("ecs", "DescribeInstances"),
    ("ecs", "DescribeCloudAssistantStatus"),
    ("ecs", "RunCommand"),
    ("ecs", "DescribeInvocationResults"),
    ("ecs", "DeleteInstance"),
    ("ros", "DeleteStack"),
]
"""Calls of a create and of its rollback, which all fail once in the same run."""


def assert_retried_without_duplicates(
    troubles: list[dict[str, Any]], stage: InProcessStack, name: str, capsys: Output
) -> None:
    stage.runtime.failing["start-first-etcd"] = STOP
    for (service, action), trouble in zip(CALLS, cycle(troubles)):
        stage.cloud.admin.add_fault(service, action, **trouble)

    message = failure(stage, name, capsys)

    assert "address already in use" in message
    assert stage.cloud.admin.faults() == [], "not every trouble has been met"
    assert len(stage.machines(name)) == 1


@pytest.mark.parametrize("troubles", PASSING.values(), ids=PASSING.keys())
def test_transient_errors_are_retried_without_duplicates(
    troubles: list[dict[str, Any]],
    stage: InProcessStack,
    name: str,
    capsys: Output,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    # The pause that keeps the clusters of an account from calling at the same moment.
    monkeypatch.setattr("wdrip.clients.throttling._SPREAD_SECONDS", 0.0)
    assert_retried_without_duplicates(troubles, stage, name, capsys)


def test_every_server_error_is_the_same_temporary_error(stage: InProcessStack) -> None:
    ecs, ros = EcsClient(stage.provider), RosClient(stage.provider)
    for service, call in (("ecs", ecs.zones), ("ros", lambda: ros.find_stack("c"))):
        for kind, trouble in SERVER_ERRORS.items():
            stage.cloud.admin.add_fault(service, "*", **trouble)
            with pytest.raises(TemporaryError) as raised:
                call()
            assert (raised.type, raised.value.retry_after) == (TemporaryError, None), (service, kind)


def test_lost_replies_make_no_duplicates_and_do_not_confuse_a_create_with_another(
    stage: InProcessStack, name: str, capsys: Output
) -> None:
    """The index entry is written only where there is none: the second try finds its own."""
    for key in (names.cluster_key(name), names.secrets_key(name)):
        stage.cloud.admin.add_fault("oss", "PutObject", "lost_reply", match={"key": key})
    assert_retried_without_duplicates([{"effect": "lost_reply"}], stage, name, capsys)


def test_manifests_whose_arrival_is_unknown_do_not_stay_in_transit(
    stage: InProcessStack, name: str, capsys: Output
) -> None:
    stage.cloud.admin.add_fault("oss", "PutObject", "lost_reply", match={"key": names.TRANSIT_PREFIX})
    (stage.home / "own.yaml").write_text("apiVersion: v1\nkind: Namespace\nmetadata: {name: own}\n")
    file = stage.cluster_file(name, lambda document: document.update(addons={"manifests": ["own.yaml"]}))

    assert create.main(["--config", file]) == 1

    assert "connection closed" in capsys.readouterr().err
    stage.assert_nothing_of(name)


REFUSALS = {
    "OperationDenied.NoStock": "another zone",
    "Zone.NotOnSale": "another zone",
    "QuotaExceed.ElasticQuota": "more quota",
    "Forbidden.RAM": "the permission",
    "InvalidAccountStatus.NotEnoughBalance": "balance",
}
"""By the code with which ECS refuses a machine: what the remedy names."""


def refuse_machine(stage: InProcessStack, code: str) -> None:
    stage.cloud.admin.add_fault("ecs", "RunInstances", "error", status=403, code=code, message="Not given.")


def test_refused_machine_is_reported_with_code_and_remedy(
    stage: InProcessStack, name: str, capsys: Output
) -> None:
    code = "OperationDenied.NoStock"
    refuse_machine(stage, code)

    message = failure(stage, name, capsys)

    assert message.startswith("Start the first master: ")
    assert f"(ecs.c6.xlarge in cn-hangzhou-k): {code} Not given." in message
    assert REFUSALS[code] in message
    assert stage.machines(name) == []


def test_every_refusal_of_a_machine_is_the_same_failure_with_its_own_remedy(stage: InProcessStack) -> None:
    """A workflow sees only the failure's type and message, so the create above stands for all."""
    ecs = EcsClient(stage.provider)
    texts = ("name", "image_id", "type_id", "zone_id", "vswitch_id", "security_group_id", "disk_type")
    for code, remedy in REFUSALS.items():
        refuse_machine(stage, code)
        with pytest.raises(PermanentError) as raised:
            ecs.run_instance(
                **dict.fromkeys(texts, "x"), disk_gigabytes=40, role_name="", tags={}, client_token="x"
            )
        failed = translate(raised.value)
        assert (failed.type, failed.non_retryable) == (failures.PERMANENT, True), code
        assert remedy in failed.message.partition(f"{code} Not given.")[2], code


def test_a_stack_that_fails_is_reported_with_resource_and_reason(
    stage: InProcessStack, name: str, capsys: Output
) -> None:
    stage.cloud.admin.add_fault(
        "ros.resource",
        "ALIYUN::VPC::NatGateway",
        "error",
        status=403,
        code="QuotaExceeded.Nat",
        message="No more gateways.",
    )

    message = failure(stage, name, capsys)

    assert "CREATE_FAILED" in message
    assert "(ALIYUN::VPC::NatGateway)" in message
    assert "No more gateways. Code: QuotaExceeded.Nat" in message
    assert stage.machines(name) == []


def test_failed_stack_deletion_is_reported_and_can_be_retried(
    stage: InProcessStack, name: str, capsys: Output
) -> None:
    refuse_machine(stage, "OperationDenied.NoStock")
    trouble = {"status": 403, "code": "Forbidden", "message": "Locked.", "match": {"Operation": "DELETE"}}
    stage.cloud.admin.add_fault("ros.resource", "ALIYUN::ECS::VPC", "error", count=None, **trouble)

    assert create.main(["--config", stage.cluster_file(name), "--wait"]) == 1

    assert stage.bucket.get(names.cluster_key(name)) is not None, "the entry is how it is found again"
    stage.cloud.admin.clear_faults()
    capsys.readouterr()
    assert delete.main(["--name", name, "--yes", "--wait"]) == 0
    stage.assert_nothing_of(name)


def test_broken_download_is_tried_again_with_another_address_and_a_corrupted_one_is_reported(
    stage: InProcessStack, name: str, capsys: Output
) -> None:
    stage.runtime.failing["install-package"] = (ExitCode.DOWNLOAD_FAILED, "curl: (56) Connection reset")
    assert create.main(["--config", stage.cluster_file(name)]) == 0
    # URLs that are signed within the same second are equal.
    assert wait_until(lambda: len(set(stage.commands(name, "install-package"))) >= 2, 60)
    stage.runtime.failing["install-package"] = (ExitCode.PACKAGE_CORRUPTED, "sha256 is ab, not cd")

    assert watch.main(["--name", name]) == 1

    message = error_line(capsys)
    assert "install-package on i-" in message
    assert "sha256 differs" in message
    assert "wdrip build --upload" in message
    stage.assert_nothing_of(name)


def test_wait_for_an_unresponsive_machine_is_reported_and_a_delete_ends_it(
    stage: InProcessStack, name: str
) -> None:
    stage.runtime.deaf = True
    assert create.main(["--config", stage.cluster_file(name)]) == 0
    stage.await_wait(name, "the machine to run and its Cloud Assistant to answer")

    assert delete.main(["--name", name, "--yes", "--force", "--wait"]) == 0

    stage.assert_nothing_of(name)


@pytest.fixture
def corrupted_package(stack: Stack) -> Any:
    """Flip one byte of the package in the bucket; afterwards, upload it again as the error advises."""
    bucket = Bucket(stack.provider)
    index = PackageIndex.model_validate_json(bucket.get(names.PACKAGE_INDEX_KEY) or b"")
    key = index.packages[0].key
    content = bytearray(bucket.get(key) or b"")
    content[len(content) // 2] ^= 1
    bucket.put(key, bytes(content))
    yield
    stack.wdrip("build", "--kubernetes", OLDEST_VERSION, "--upload")


@pytest.mark.machines
@pytest.mark.timeout(300)
@pytest.mark.usefixtures("corrupted_package")
def test_a_real_machine_refuses_a_package_with_a_flipped_byte(
    stack: Stack, example_config: ExampleConfig
) -> None:
    cluster = "corrupted"
    stack.wdrip("create", "--config", str(example_config.write(cluster)))
    printed = stack.wdrip("watch", "--name", cluster, fails=1).err
    assert "install-package on i-" in printed
    assert "sha256 differs" in printed
    assert "wdrip build --upload" in printed
    assert_nothing_left(stack, cluster)


@pytest.mark.long
def test_a_create_and_its_rollback_need_only_the_least_policy(
    stage: InProcessStack, name: str, capsys: Output
) -> None:
    admin = stage.cloud.admin
    stage.runtime.failing["start-first-etcd"] = STOP
    earlier = len(admin.calls())
    with credential_server(lambda: admin.issue_token("wdrip", least_policy(["wdrip-index"]), 900)) as server:
        stage.configure("value", "credentials", to={"uri": server.uri})
        for key in ("accessKeyId", "accessKeySecret"):
            stage.configure("value", key, to=None)
        # With temporary credentials, a create needs a verified copy of the encryption key.
        assert create.main(["--config", stage.cluster_file(name)]) == 2
        for command in ("export", "verify"):
            assert key_command.main([command, str(stage.home / "saved.key")]) == 0
        assert STOP[1] in failure(stage, name, capsys)
    assert [call for call in admin.calls()[earlier:] if call["status"] == 403] == []


@pytest.mark.long
def test_a_family_is_resolved_by_the_create_and_an_old_image_is_refused(
    stage: InProcessStack, name: str, capsys: Output
) -> None:
    def too_old(document: dict[str, Any]) -> None:
        document["kubernetes"]["version"] = "1.37.3"

    assert create.main(["--config", stage.cluster_file(name, too_old)]) == 2
    assert "iaas.image: CentOS 7 has kernel 3.10" in capsys.readouterr().err
    family, newest = "acs:alibaba_cloud_linux_3_2104_lts_x64", "aliyun_3_x64_20G_alibase_20260513.vhd"
    path = stage.cluster_file(name, lambda document: document["iaas"].update(image=family))
    stage.runtime.failing["start-first-etcd"] = STOP
    assert create.main(["--config", path, "--wait", "--keep-on-failure"]) == 1
    assert f"image {family} is {newest}" in capsys.readouterr().err
    assert find_record(stage.bucket, name).config.iaas.image == newest
    assert stage.cloud.admin.calls("ecs", "RunInstances")[-1]["params"]["ImageId"] == newest
    assert delete.main(["-n", name, "--yes", "--wait"]) == 0
