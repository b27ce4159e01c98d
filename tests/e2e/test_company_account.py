"""A cluster's whole life in a company's account: its VPC, the least policy, and tokens that keep expiring."""

import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime
from logging import getLogger

import pytest
import yaml
from pydantic import SecretStr

from tests.credential_server import CredentialServer, credential_server
from tests.e2e.conftest import ExampleConfig
from tests.e2e.leftovers import assert_nothing_left
from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster, answered
from tests.e2e.serving import lose_and_recover
from tests.e2e.stack import Stack
from tests.existing_vpc import ExistingVpc
from wdrip import names
from wdrip.clients.account import AccountClient
from wdrip.clients.credentials.policy import least_policy
from wdrip.clients.credentials.session import session
from wdrip.clients.errors import CredentialsError
from wdrip.planning.create.images import RECOMMENDED

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1500)]

NAME, BUCKET = "company", "acme-wdrip"
TOKEN_SECONDS = 70


def allowing(action: str) -> dict:
    return {"Version": "1", "Statement": [{"Effect": "Allow", "Action": action, "Resource": "*"}]}


@pytest.fixture
def server(stack: Stack) -> Iterator[CredentialServer]:
    """The credentials of wdrip's host, which may only assume a role."""
    with credential_server(
        lambda: stack.admin.issue_token("host", allowing("sts:AssumeRole"), 60)
    ) as running:
        yield running


@pytest.fixture
def vpc(stack: Stack, server: CredentialServer) -> Iterator[ExistingVpc]:
    """The administrator's VPC. Meanwhile the command and the running worker have nothing but the role."""
    admin, path = stack.admin, stack.home / ".wdrip" / "config"
    document = yaml.safe_load(path.read_text())
    body = document["providers"][0]["provider"]

    def configure(value: dict) -> None:
        body["value"] = value
        path.with_suffix(".new").touch(0o600)
        path.with_suffix(".new").write_text(yaml.safe_dump(document))
        path.with_suffix(".new").replace(path)

    admin.request("DELETE", f"/keys/{body['value'].pop('accessKeyId')}")
    del body["value"]["accessKeySecret"]
    common, key = body["value"], admin.add_user("administrator", allowing("*"))
    administrator = {**common, "accessKeyId": key["AccessKeyId"], "accessKeySecret": key["AccessKeySecret"]}
    configure(administrator)
    found = ExistingVpc.create(stack.provider)

    admin.set_account(token_characters=4000)
    arn = admin.add_role("wdrip", least_policy([BUCKET], creates_vpc=False), token_seconds=TOKEN_SECONDS)
    credentials = {"uri": server.uri, "assumeRole": {"roleArn": arn}}
    configure({**common, "bucketName": BUCKET, "credentials": credentials, "requireSignedPackages": True})
    yield found
    failed = Counter((call["action"], call["code"]) for call in admin.calls() if call["code"])
    getLogger(__name__).warning("failed calls: %s; the host's tokens: %d", failed, len(server.issued))
    configure(administrator)
    admin.set_account()


def test_a_cluster_lives_in_an_existing_vpc_under_the_least_policy(
    stack: Stack, server: CredentialServer, vpc: ExistingVpc, tmp_path
) -> None:
    before, earlier_calls = vpc.describe(), len(stack.admin.calls())
    assert AccountClient(stack.provider).identity().arn.endswith(":assumed-role/wdrip/wdrip")
    first_token = session(stack.provider).get_credentials()
    stack.wdrip("key", "create")
    stack.build()

    config = ExampleConfig(stack, tmp_path).write(NAME)
    document = yaml.safe_load(config.read_text())
    document["iaas"].update(vpc.iaas, image=RECOMMENDED)
    config.write_text(yaml.safe_dump(document))
    # A role has no secret with which to wrap the key.
    assert "only temporary credentials" in stack.wdrip("create", "--config", str(config), fails=2).err
    for command in ("export", "verify"):
        stack.wdrip("key", command, str(tmp_path / "saved.key"))
    stack.wdrip("create", "--wait", "--config", str(config))
    stack.wdrip("get", "-r", "kubeconfig", "-n", NAME, "-w", str(tmp_path / "kubeconfig"))
    cluster = LiveCluster(stack, tmp_path / "kubeconfig", NAME)
    assert [master.vpc_id for master in cluster.masters()] == [vpc.vpc_id]

    # A request made while there are no credentials waits for them, and the healthy master is left alone.
    since, server.down = datetime.now(UTC), True
    time.sleep(TOKEN_SECONDS)
    assert "credentials.uri" in stack.wdrip("get", fails=2).err
    cluster.scale_pool(1)
    time.sleep(15)
    server.down = False
    stack.until(answered(lambda: len(cluster.ready_nodes("")) == 2), JOINED_SECONDS, "a worker")
    cluster.await_pool(POOL, 1, JOINED_SECONDS)
    assert not {"RestartServices", "Reboot", "DeleteMachine"} & set(cluster.steps(since))

    for masters in (2, 1):
        cluster.scale_masters(masters)
        cluster.await_masters(masters, JOINED_SECONDS)

    # The first pass after a recovery reads the cloud's events, as an idle cluster does twice an hour.
    (due,) = cluster.machines("worker")
    stack.admin.request("PUT", f"/machines/{due.instance_id}/event", {"seconds": 86400})
    lose_and_recover(cluster)
    cluster.await_healthy(1)
    stack.until(lambda: cluster.ecs.instance(due.instance_id) is None, JOINED_SECONDS, "the due worker to go")
    cluster.await_pool(POOL, 1, JOINED_SECONDS)
    assert "ShrinkPool" in cluster.steps(since)

    # The sandbox is still open when the cluster is deleted.
    stack.wdrip("backup", "export", NAME, "--namespace", "default", "-w", str(tmp_path / "default.yaml"))
    (group_id,) = cluster.ecs.security_groups.find({names.TAG_CLUSTER: NAME, names.TAG_SANDBOX: "objects"})
    (sandbox,) = cluster.ecs.instances(tags={names.TAG_CLUSTER: NAME, names.TAG_SANDBOX: "objects"})
    assert sandbox.security_group_ids == (group_id,)

    stack.wdrip("delete", "-n", NAME, "--delete-backups", "--yes", "--wait")
    assert_nothing_left(stack, NAME)
    assert vpc.describe() == before
    vpc.delete()

    refused = ("Forbidden", "AccessDenied", "InvalidAccessKeyId")
    calls = stack.admin.calls()[earlier_calls:]
    # Deltas arrive, but a new master tries even an expired token once, to read the bucket's clock.
    uploads = [
        call["params"]["key"] for call in calls if (call["action"], call["status"]) == ("PostObject", 204)
    ]
    assert any(key.endswith(".delta") for key in uploads)
    calls = [call for call in calls if call["action"] != "PostObject"]
    assert [call for call in calls if any(code in call["code"] for code in refused)] == []
    # The worker has outlived the tokens of the beginning.
    expired = replace(
        vpc.provider,
        access_key_id=first_token.access_key_id,
        access_key_secret=SecretStr(first_token.secret),
        security_token=SecretStr(first_token.token),
    )
    with pytest.raises(CredentialsError, match=r"InvalidSecurityToken\.Expired"):
        AccountClient(expired).identity()
