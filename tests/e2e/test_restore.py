"""A deleted namespace, CRD or owner comes back on real machines, also if the worker is killed."""

import base64
import json
import re
import shlex
import subprocess

import pytest

from tests.e2e.conftest import ExampleConfig
from tests.e2e.leftovers import assert_nothing_left
from tests.e2e.live_cluster import LiveCluster
from tests.e2e.recording import start_recording
from tests.e2e.serving import back_up
from tests.e2e.stack import BIN
from tests.objects.held import assert_still_held, hold_rollouts, list_images
from tests.objects.items import owned_by
from tests.objects.shop import CRD, PASSWORD, assert_child_is_owned, await_bound, open_shop
from tests.world.examples import with_version
from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.package import NEWEST_VERSION

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1200)]

NAME = "undo"
IMAGE = f"registry-vpc.cn-hangzhou.aliyuncs.com/acs/kube-proxy:v{NEWEST_VERSION}"
RESTORE = ("restore", NAME, "--namespace", "shop", "--yes", "-o", "json")
FILLERS = 600
"""Enough ConfigMaps that the worker can be killed between the first and the last."""


@pytest.fixture(scope="module")
def cluster(stack, tmp_path_factory):
    """One master with the namespace `shop`, whose database has written a file."""
    folder = tmp_path_factory.mktemp(NAME)
    kubectl, kubeconfig, config = (
        folder / "kubectl",
        folder / "config.txt",
        ExampleConfig(stack, folder).write(NAME),
    )
    stack.wdrip(
        "build",
        "--kubernetes",
        NEWEST_VERSION,
        "--upload",
        "--extract",
        "kubectl",
        str(kubectl),
        seconds=1800,
    )
    text = with_version(config.read_text(), NEWEST_VERSION)
    config.write_text(f"{text}backup: {{intervalSeconds: 86400}}\n")
    stack.wdrip("create", "--wait", "--config", str(config))
    stack.wdrip("get", "-r", "kubeconfig", "-n", NAME, "-w", str(kubeconfig))
    live = LiveCluster(stack, kubeconfig, NAME, kubectl)
    open_shop(live, "shop", IMAGE)
    in_database(live, "echo old-orders >/data/file")
    yield live
    stack.wdrip("delete", "-n", NAME, "--delete-backups", "--delete-local-volumes", "--yes", "--wait")
    assert_nothing_left(stack, NAME)


def in_database(cluster, command):
    for workload in ("statefulset/db", "deployment/web"):
        cluster.kubectl("-n", "shop", "rollout", "status", workload, "--timeout=180s")
    return cluster.kubectl("-n", "shop", "exec", "db-0", "--", "/bin/busybox", "sh", "-c", command).strip()


def lose_shop(cluster, witness):
    """Return the backup's date, and an object that is written elsewhere after it."""
    date = back_up(cluster)
    cluster.kubectl("delete", "namespace", "shop")
    cluster.kubectl("create", "configmap", witness, "--from-literal=written=later")
    return date, cluster.get("configmap", witness)


def assert_shop_is_back(cluster, witness):
    await_bound(cluster, "shop")
    assert in_database(cluster, "busybox cat /data/file; echo $password").split() == ["old-orders", PASSWORD]
    assert (
        cluster.kubectl(
            "-n", "shop", "auth", "can-i", "get", "secrets", "--as=system:serviceaccount:shop:clerk"
        )
        == "yes\n"
    )
    assert_child_is_owned(cluster, "shop")
    assert cluster.get("configmap", witness["metadata"]["name"]) == witness


def test_a_deleted_namespace_comes_back_with_its_data(cluster, tmp_path):
    stack, service = cluster.stack, cluster.get("-n", "shop", "service", "web")["spec"]
    date, witness = lose_shop(cluster, "first")
    newer = back_up(cluster)

    printed = stack.wdrip(*RESTORE)

    assert json.loads(printed.out)["backup"] == date
    assert f"backup {newer} is not used" in printed.err
    assert_shop_is_back(cluster, witness)
    assert cluster.get("-n", "shop", "service", "web")["spec"] == service
    changed = json.loads(stack.wdrip("backup", "diff", NAME, "--backup", date, "-o", "json").out)["objects"]
    assert [(found["name"], found["change"]) for found in changed] == [("first", "added")]
    stack.wdrip("backup", "export", NAME, "--namespace", "shop", "-w", str(tmp_path / "shop.yaml"))
    cluster.kubectl("apply", "--dry-run=server", "-f", str(tmp_path / "shop.yaml"))
    assert [found["outcome"] for found in cluster.operations() if found["what"] == "restore"] == ["done"]


def test_a_namespace_that_no_backup_has_leaves_no_machine(cluster):
    date = back_up(cluster)
    printed = cluster.stack.wdrip("restore", NAME, "--namespace", "shopp", "--backup", date, "--yes", fails=2)
    assert f"there is no namespace shopp in backup {date}" in printed.err
    assert count_sandboxes(cluster) == 0


def count_sandboxes(cluster):
    return sum(
        names.TAG_SANDBOX in machine.tags for machine in cluster.ecs.instances(tags={names.TAG_CLUSTER: NAME})
    )


def test_it_comes_back_although_the_worker_is_killed_twice(cluster):
    stack = cluster.stack
    fillers = [
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": f"f{n}"}} for n in range(FILLERS)
    ]
    cluster.kubectl("-n", "shop", "create", "-f", "-", stdin="".join(map(json.dumps, fillers)))
    _, witness = lose_shop(cluster, "second")
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
    with subprocess.Popen([BIN / "wdrip", *RESTORE], env=stack.environment, **pipes) as command:
        try:
            stack.until(lambda: count_sandboxes(cluster) == 1, 120, "the sandbox's machine")
            stack.kill("worker")
            stack.wdrip("up")
            cluster.kubectl("-n", "shop", "wait", "configmap/f1", "--for=create", "--timeout=280s")
            stack.kill("worker")
            assert len(cluster.get("-n", "shop", "configmaps")["items"]) < FILLERS, (
                "the worker was killed too late"
            )
            stack.wdrip("up")
            out, err = command.communicate(timeout=300)
        finally:
            command.kill()

    assert command.returncode == 0, err
    outcomes = {f"{found['kind']}/{found['name']}": found["outcome"] for found in json.loads(out)["objects"]}
    assert {
        outcomes[name] for name in ("Secret/db", "Service/web", *(f"ConfigMap/f{n}" for n in range(FILLERS)))
    } == {"restored"}
    assert_shop_is_back(cluster, witness)
    assert count_sandboxes(cluster) == 1
    history = stack.history(re.search(r"workflow \[(\S+)\]", err)[1])
    payloads = b"".join(map(base64.b64decode, re.findall(r'"data": "([^"]*)"', history)))
    bucket = Bucket(stack.provider)
    stored = [
        bucket.get(found.key) or b""
        for found in bucket.list("")
        if not found.key.startswith(names.PACKAGES_PREFIX)
    ]
    assert b'"namespace":"shop"' in payloads
    for secret in (PASSWORD.encode(), base64.b64encode(PASSWORD.encode())):
        assert not any(secret in content for content in (payloads, *stored))


def test_overwriting_takes_a_backup_first(cluster):
    date = back_up(cluster)
    cluster.kubectl("-n", "shop", "scale", "deployment/web", "--replicas=0")
    before = json.loads(cluster.stack.wdrip(*RESTORE, "deployment/web", "--overwrite").out)["backupBefore"]
    assert before > date
    assert cluster.get("-n", "shop", "deployment", "web")["spec"]["replicas"] == 1


def test_the_same_pods_run_with_the_same_images_after_a_restore(cluster):
    (node,) = cluster.get("nodes")["items"]
    pause = next(name for image in node["status"]["images"] for name in image["names"] if "/pause:" in name)
    images = hold_rollouts(cluster, "held", IMAGE, pause)
    cluster.kubectl(
        "-n", "held", "wait", "sts/db", "--for=jsonpath={.status.readyReplicas}=3", "--timeout=180s"
    )
    date = back_up(cluster)
    cluster.kubectl("delete", "namespace/held", "priorityclass/held")
    restore = ("restore", NAME, "--namespace", "held", "--yes", "--wait", "-o", "json")

    # Without its Secret, the Deployment's pod cannot start.
    partial = cluster.stack.wdrip(*restore, "deployment/web", "--timeout", "60", fails=1)
    (unready,) = json.loads(partial.out)["workloads"]["notReady"]
    assert 'secret "robot-token" not found' in unready["message"]
    cluster.kubectl("delete", "namespace/held", "priorityclass/held")
    # Without a date, this would undo the last deletion, which was of the partly restored namespace.
    printed = cluster.stack.wdrip(*restore, "--backup", date)

    assert json.loads(printed.out)["workloads"] == {"total": 2, "ready": 2, "notReady": []}
    assert {pod["status"]["phase"] for pod in cluster.get("-n", "held", "pods")["items"]} == {"Running"}
    assert list_images(cluster, "held") == images
    token = cluster.kubectl(
        "-n", "held", "exec", "deployment/web", "--", "/bin/busybox", "cat", "/robot/token"
    )
    review = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token}}
    user = cluster.kubectl(
        "create", "-f", "-", "-o", "jsonpath={.status.user.username}", stdin=json.dumps(review)
    )
    assert user == "system:serviceaccount:held:robot"
    assert_still_held(cluster, "held", images)


def create(cluster, version, kind, name, namespace, owner=None, **fields):
    """Create an object, and return it as the API server has it."""
    metadata = {"name": name, "namespace": namespace}
    if owner:
        metadata |= owned_by(owner)
        metadata["ownerReferences"][0]["blockOwnerDeletion"] = True
    manifest = json.dumps({"apiVersion": version, "kind": kind, "metadata": metadata, **fields})
    return json.loads(cluster.kubectl("create", "-f", "-", "-o", "json", stdin=manifest))


def list_taken(printed):
    cascade = json.loads(printed.out).get("cascade", {"objects": []})
    return {f"{found['namespace']}/{found['name']}" for found in cascade["objects"]}


def await_garbage_collector(cluster, version, kind, namespace):
    """Return once the garbage collector watches this kind, and has processed what was written before."""
    owner = create(cluster, version, kind, "probe", namespace)
    create(cluster, "v1", "ConfigMap", "probe-child", namespace, owner)
    # A foreground deletion ends only when the garbage collector removes its finalizer.
    cluster.kubectl("-n", namespace, "delete", "--cascade=foreground", "-f", "-", stdin=json.dumps(owner))
    cluster.kubectl("-n", namespace, "wait", "configmap/probe-child", "--for=delete", "--timeout=120s")


def test_a_crd_that_no_snapshot_has_comes_back_with_its_objects_and_their_secret(cluster):
    base, crd, version = start_recording(cluster), "crd/carts.example.com", "example.com/v1"
    cluster.kubectl("apply", "-f", "-", stdin=CRD.replace("GROUP", "example.com"))
    cluster.kubectl("wait", crd, "--for=condition=Established", "--timeout=60s")
    carts = []
    for namespace in ("east", "west"):
        cluster.kubectl("create", "namespace", namespace)
        carts += [create(cluster, version, "Cart", f"c{n}", namespace, spec={"items": n}) for n in range(3)]
    secret = create(cluster, "v1", "Secret", "card", "east", carts[0], stringData={"password": PASSWORD})
    await_garbage_collector(cluster, version, "Cart", "east")
    cluster.kubectl("delete", crd)
    cluster.kubectl("-n", "east", "wait", "secret/card", "--for=delete", "--timeout=120s")

    planned = cluster.stack.wdrip("restore", NAME, crd, "--dry-run", "--yes", "-o", "json")
    assert list_taken(planned) == {"east/card", *(f"{ns}/c{n}" for ns in ("east", "west") for n in range(3))}
    printed = cluster.stack.wdrip(*shlex.split(json.loads(planned.out)["cascade"]["command"])[1:])

    result = json.loads(printed.out)
    assert (result["backup"], result["counts"]) == (base, {"restored": 8, "skipped": 0, "refused": 0})
    await_garbage_collector(cluster, version, "Cart", "east")
    restored = cluster.get("carts.example.com", "-A")["items"]
    assert [found["spec"] for found in restored] == [found["spec"] for found in carts]
    card = cluster.get("-n", "east", "secret/card")
    assert card["data"] == secret["data"]
    assert [owner["uid"] for owner in card["metadata"]["ownerReferences"]] == [restored[0]["metadata"]["uid"]]


@pytest.mark.parametrize("policy", ["background", "foreground", "orphan"])
def test_the_dependents_of_an_owner_that_is_restored_already_come_back_unless_orphaned(cluster, policy):
    start_recording(cluster)
    cluster.kubectl("create", "namespace", policy)
    owner = create(cluster, "v1", "ConfigMap", "owner", policy)
    child = create(cluster, "v1", "ConfigMap", "child", policy, owner)
    for name, parent in (("grandchild", child), ("key", owner), ("revoked", owner)):
        create(cluster, "v1", "Secret", name, policy, parent)
    cluster.kubectl("-n", policy, "delete", "secret/revoked")
    cluster.kubectl("-n", policy, "delete", "configmap/owner", f"--cascade={policy}")
    if policy == "orphan":
        cluster.kubectl("-n", policy, "delete", "configmap/child", "secret/key")
    cluster.kubectl("-n", policy, "wait", "secret/grandchild", "secret/key", "--for=delete", "--timeout=120s")
    taken = set() if policy == "orphan" else {f"{policy}/{name}" for name in ("child", "grandchild", "key")}
    restore = ("restore", NAME, "--namespace", policy, "configmap/owner", "--yes", "-o", "json")

    alone = cluster.stack.wdrip(*restore)
    assert (json.loads(alone.out)["counts"]["restored"], list_taken(alone)) == (1, taken)
    back_up(cluster)
    cluster.stack.wdrip(*restore, "--cascade")

    await_garbage_collector(cluster, "v1", "ConfigMap", policy)
    listed = cluster.get("-n", policy, "configmaps,secrets")["items"]
    uids = {found["metadata"]["name"]: found["metadata"]["uid"] for found in listed}
    owners = {
        f"{policy}/{found['metadata']['name']}": reference
        for found in listed
        for reference in found["metadata"].get("ownerReferences", ())
    }
    assert (set(owners), len(listed)) == (taken, len(taken) + len({"owner", "kube-root-ca.crt"}))
    assert all(reference["uid"] == uids[reference["name"]] for reference in owners.values())
