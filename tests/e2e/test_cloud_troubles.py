"""Cloud errors during a create are retried or reported, and nothing billed is left."""

from typing import Any

import pytest

from starters import create, delete, watch
from tests.e2e.conftest import ExampleConfig
from tests.e2e.in_process import InProcessStack
from tests.e2e.leftovers import assert_nothing_left
from tests.e2e.stack import Stack
from tests.localcloud.running import wait_until
from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.models.package import PackageIndex
from wdrip.nodes.exit_codes import ExitCode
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


PASSING = {
    "throttled": {"effect": "throttle", "count": 1, "retry_after": 100},
    "internal error": {"effect": "error", "count": 1, "status": 500, "code": "InternalError"},
    "unavailable": {"effect": "error", "count": 1, "status": 503, "code": "ServiceUnavailable"},
    "gateway's page": {"effect": "error", "count": 1, "status": 502, "body": "<html>Bad Gateway</html>"},
    "reply lost": {"effect": "lost_reply", "count": 1},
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


@pytest.mark.parametrize("trouble", PASSING.values(), ids=PASSING.keys())
def test_transient_errors_are_retried_without_duplicates(
    trouble: dict[str, Any], stage: InProcessStack, name: str, capsys: Output
) -> None:
    stage.runtime.failing["start-first-etcd"] = STOP
    for service, action in CALLS:
        stage.cloud.admin.add_fault(service, action, **trouble)

    message = failure(stage, name, capsys)

    assert "address already in use" in message
    assert stage.cloud.admin.faults() == [], "not every trouble has been met"
    assert len(stage.machines(name)) == 1


def test_lost_replies_of_the_bucket_do_not_confuse_a_create_with_another(
    stage: InProcessStack, name: str, capsys: Output
) -> None:
    """The index entry is written only where there is none: the second try finds its own."""
    stage.runtime.failing["start-first-etcd"] = STOP
    for key in (names.cluster_key(name), names.secrets_key(name)):
        stage.cloud.admin.add_fault("oss", "PutObject", "lost_reply", match={"key": key})

    assert "address already in use" in failure(stage, name, capsys)
    assert stage.cloud.admin.faults() == []


def test_a_token_whose_arrival_is_unknown_does_not_stay_in_transit(
    stage: InProcessStack, name: str, capsys: Output
) -> None:
    stage.cloud.admin.add_fault("oss", "PutObject", "lost_reply", match={"key": names.TRANSIT_PREFIX})

    assert create.main(["--config", stage.cluster_file(name)]) == 1

    assert "the connection closed before the answer" in capsys.readouterr().err
    stage.assert_nothing_of(name)


@pytest.mark.parametrize(
    ("code", "remedy"),
    [
        ("OperationDenied.NoStock", "choose another zone or instance type"),
        ("Zone.NotOnSale", "choose another zone or instance type"),
        ("QuotaExceed.ElasticQuota", "or request more quota"),
        ("Forbidden.RAM", "grant the access key's user the permission for it"),
        ("InvalidAccountStatus.NotEnoughBalance", "Start the first master"),
    ],
)
def test_refused_machine_is_reported_with_code_and_remedy(
    code: str, remedy: str, stage: InProcessStack, name: str, capsys: Output
) -> None:
    stage.cloud.admin.add_fault("ecs", "RunInstances", "error", status=403, code=code, message="Not given.")

    message = failure(stage, name, capsys)

    assert message.startswith("Start the first master: cannot start machine")
    assert f"(ecs.c6.xlarge in cn-hangzhou-k): {code} Not given." in message
    assert remedy in message
    assert stage.machines(name) == []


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
    stage.runtime.failing["start-first-etcd"] = STOP
    trouble = {"status": 403, "code": "Forbidden", "message": "Locked.", "match": {"Operation": "DELETE"}}
    stage.cloud.admin.add_fault("ros.resource", "ALIYUN::ECS::VPC", "error", count=None, **trouble)

    assert create.main(["--config", stage.cluster_file(name), "--wait"]) == 1

    assert stage.bucket.get(names.cluster_key(name)) is not None, "the entry is how it is found again"
    stage.cloud.admin.clear_faults()
    capsys.readouterr()
    assert delete.main(["--name", name, "--yes", "--wait"]) == 0
    stage.assert_nothing_of(name)


def test_a_corrupted_package_is_reported_with_the_remedy(
    stage: InProcessStack, name: str, capsys: Output
) -> None:
    stage.runtime.failing["install-package"] = (ExitCode.PACKAGE_CORRUPTED, "sha256 is ab, not cd")

    message = failure(stage, name, capsys)

    assert message.startswith("Install the software package: install-package on i-")
    assert "sha256 differs" in message
    assert "wdrip build --upload" in message


def test_a_download_that_breaks_off_is_tried_again_with_another_address(
    stage: InProcessStack, name: str, capsys: Output
) -> None:
    stage.runtime.failing["install-package"] = (ExitCode.DOWNLOAD_FAILED, "curl: (56) Connection reset")
    assert create.main(["--config", stage.cluster_file(name)]) == 0
    assert wait_until(lambda: len(stage.commands(name, "install-package")) >= 2)
    stage.runtime.failing = {"start-first-etcd": STOP}

    assert watch.main(["--name", name]) == 1

    assert "address already in use" in capsys.readouterr().err
    first, second = stage.commands(name, "install-package")[:2]
    assert first != second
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
    assert "Install the software package: install-package on i-" in printed
    assert "sha256 differs" in printed
    assert "wdrip build --upload" in printed
    assert_nothing_left(stack, cluster)
