"""`wdrip restore`, `backup diff` and `backup export` against a real API server and its controllers."""

import json
import subprocess
from pathlib import Path
from uuid import uuid4

import pytest
import yaml

from tests.advice.follow import find_arguments
from tests.objects.control_plane import run_control_plane
from tests.objects.held import assert_still_held, await_images, hold_rollouts
from tests.objects.items import owned_by
from tests.objects.lab import open_lab
from tests.objects.shop import CRD, PASSWORD, assert_child_is_owned, await_bound, cart, open_shop
from wdrip.security.bundle import SecretsBundle

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(600)]

JSON = ("-o", "json")
POD = {"restartPolicy": "Never", "containers": [{"name": "main", "image": "busybox"}]}

POLICY = """
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: SHOP}
spec:
  matchConstraints:
    resourceRules:
    - {apiGroups: ["*"], apiVersions: [v1], operations: [CREATE], resources: [secrets, carts]}
  validations:
  - expression: "request.namespace != 'SHOP' || object.metadata.name == 'child'"
    messageExpression: "'not today' + (has(object.data) ? ', ' + object.data.password : '')"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: SHOP}
spec: {policyName: SHOP, validationActions: [Deny]}
"""


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    with run_control_plane(tmp_path_factory.mktemp("plane"), SecretsBundle.new("")) as running:
        yield running


@pytest.fixture(scope="module")
def lab(plane, tmp_path_factory):
    with open_lab(tmp_path_factory.mktemp("lab"), plane.secrets) as opened:
        yield opened


@pytest.fixture
def cluster(lab, plane):
    return lab.add_cluster(plane.open_api)


@pytest.fixture
def namespace(plane):
    name = f"n{uuid4().hex[:6]}"
    plane.kubectl("create", "namespace", name)
    plane.kubectl("-n", name, "wait", "sa/default", "--for=create", "--timeout=60s")
    return name


@pytest.fixture
def shop(plane):
    name = f"shop{uuid4().hex[:4]}"
    open_shop(plane, name)
    return name


def create(plane, namespace, version, kind, name, *flags, verb="create", **fields):
    item = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **fields}
    plane.kubectl("-n", namespace, verb, *flags, "-f", "-", stdin=json.dumps(item))


def await_refusal(plane, namespace, refused):
    arguments = (
        "-n",
        namespace,
        "create",
        "secret",
        "generic",
        "probe",
        "--from-literal=password=x",
        "--dry-run=server",
    )
    assert any(bool(plane.try_kubectl(*arguments).returncode) is refused for _ in range(300))


def test_a_deleted_namespace_comes_back_with_its_crd_volume_address_and_owners(plane, cluster, shop):
    plane.kubectl("-n", shop, "patch", "sa", "default", "-p", '{"imagePullSecrets": [{"name": "registry"}]}')
    service = plane.get("-n", shop, "service", "web")["spec"]
    date = cluster.back_up()
    plane.kubectl("delete", f"namespace/{shop}", f"crd/carts.{shop}.example.com")
    newer = cluster.back_up()
    deleted = cluster.diff("--namespace", shop, *JSON).objects
    assert {found["change"] for found in deleted.values()} == {"deleted"}
    assert not [name for name in deleted if name.startswith(("Pod/", "ReplicaSet/", "Endpoint", "Event"))]

    printed = cluster.restore("--namespace", shop, "--yes", *JSON)

    assert f"backup {newer} is not used: there is no namespace {shop}" in printed.err
    assert json.loads(printed.out)["backup"] == date
    restored = {name for name, found in printed.objects.items() if found["outcome"] == "restored"}
    assert restored == {*deleted, f"CustomResourceDefinition/carts.{shop}.example.com"}
    await_bound(plane, shop)
    assert plane.get("-n", shop, "pvc", "data-db-0")["spec"]["volumeName"] == f"{shop}-data"
    assert plane.get("-n", shop, "service", "web")["spec"] == service
    assert plane.get("-n", shop, "sa", "default")["imagePullSecrets"] == [{"name": "registry"}]
    assert_child_is_owned(plane, shop)
    assert cart(plane, shop, "parent")["status"] == {"paid": True}
    assert cluster.diff("--namespace", shop, *JSON).objects == {}
    again = cluster.restore("--namespace", shop, "--yes", "--overwrite", *JSON)
    assert {found["outcome"] for found in again.objects.values()} == {"skipped"}


def test_a_secret_survives_the_return_of_a_crd_that_the_garbage_collector_never_saw(
    plane, cluster, namespace
):
    """The garbage collector notices a new kind within 30 s, so it usually misses this deletion."""
    group = f"{namespace}.example.com"
    plane.kubectl("apply", "-f", "-", stdin=CRD.replace("GROUP", group))
    plane.kubectl("wait", f"crd/carts.{group}", "--for=condition=Established", "--timeout=60s")
    create(plane, namespace, f"{group}/v1", "Cart", "one")
    metadata = {"name": "card"} | owned_by(cart(plane, namespace, "one"))
    create(plane, namespace, "v1", "Secret", "card", metadata=metadata, stringData={"password": PASSWORD})
    cluster.back_up()
    plane.kubectl("delete", f"crd/carts.{group}")

    restored = cluster.restore(f"crd/carts.{group}", "--cascade", "--yes", *JSON).objects

    assert {found["outcome"] for found in restored.values()} == {"restored"}
    # A foreground deletion ends only when the garbage collector watches the kind.
    create(plane, namespace, f"{group}/v1", "Cart", "probe")
    plane.kubectl("-n", namespace, "delete", f"carts.{group}/probe", "--cascade=foreground")
    (owner,) = plane.get("-n", namespace, "secret/card")["metadata"]["ownerReferences"]
    assert owner["uid"] == cart(plane, namespace, "one")["metadata"]["uid"]


def test_a_copy_beside_the_original_takes_nothing_from_it(plane, cluster, shop):
    service = plane.get("-n", shop, "service", "web")["spec"]
    volume, copy = plane.get("pv", f"{shop}-data"), f"{shop}-copy"
    cluster.back_up()

    found = cluster.restore("--namespace", shop, "--to-namespace", copy, "--yes", *JSON).objects

    assert f"cluster IP {service['clusterIP']} was given up" in found["Service/web"]["message"]
    assert f"node port {service['ports'][0]['nodePort']} was given up" in found["Service/web"]["message"]
    assert (
        f"volume {shop}-data belongs to claim {shop}/data-db-0"
        in found["PersistentVolumeClaim/data-db-0"]["message"]
    )
    assert plane.get("pv", f"{shop}-data") == volume
    assert plane.get("-n", copy, "rolebinding", "reader")["subjects"][0]["namespace"] == copy
    assert plane.get("namespace", copy)["metadata"]["labels"]["team"] == "sales"
    assert_child_is_owned(plane, copy, shop)


def test_a_deleted_volume_that_was_retained_is_created_again_and_named(plane, cluster, shop):
    cluster.back_up()
    plane.kubectl("delete", f"namespace/{shop}", f"pv/{shop}-data")

    found = cluster.restore("--namespace", shop, "--yes", *JSON).objects

    assert (
        found["PersistentVolumeClaim/data-db-0"]["message"] == f"with its volume {shop}-data, which was gone"
    )
    await_bound(plane, shop)


def test_a_refusal_delays_no_other_object_and_a_repeat_completes_the_restore(plane, cluster, shop):
    cluster.back_up()
    plane.kubectl(
        "-n",
        shop,
        "delete",
        "secret/db",
        "deployment/web",
        f"carts.{shop}.example.com/child",
        f"carts.{shop}.example.com/parent",
    )
    plane.kubectl("apply", "-f", "-", stdin=POLICY.replace("SHOP", shop))
    await_refusal(plane, shop, True)

    printed = cluster.restore("--namespace", shop, "--yes", *JSON, fails=1)

    found = printed.objects
    assert [found[name]["outcome"] for name in ("Secret/db", "Cart/parent", "Deployment/web")] == [
        "refused",
        "refused",
        "restored",
    ]
    assert found["Secret/db"]["message"].endswith("denied request: not today, (hidden)")
    assert found["Cart/child"]["message"] == "without its owner Cart parent, which is gone"
    assert "ownerReferences" not in cart(plane, shop, "child")["metadata"]
    plane.kubectl("delete", "-f", "-", stdin=POLICY.replace("SHOP", shop))
    await_refusal(plane, shop, False)
    cluster.restore("--namespace", shop, "--yes")
    assert_child_is_owned(plane, shop)


def test_overwriting_undoes_changes_after_a_backup_and_is_safe_to_repeat(plane, cluster, shop):
    cluster.back_up()
    plane.kubectl("-n", shop, "scale", "deployment/web", "statefulset/db", "--replicas=0")
    plane.kubectl("-n", shop, "patch", "secret", "db", "-p", '{"stringData": {"password": "wrong-one"}}')
    plane.kubectl("-n", shop, "label", "pvc/data-db-0", f"carts.{shop}.example.com/child", "wrong=yes")
    plane.kubectl("label", "namespace", shop, "team-")
    plane.kubectl("-n", shop, "delete", "service", "web")
    create(plane, shop, "v1", "Service", "web", spec={"ports": [{"port": 81}]})
    address, changed = (
        plane.get("-n", shop, "service", "web")["spec"]["clusterIP"],
        cluster.diff("--namespace", shop, *JSON),
    )
    assert changed.objects["Secret/db"]["fields"] == ["data.password"]
    assert changed.objects["Deployment/web"]["fields"] == ["spec.replicas"]
    assert PASSWORD not in changed.out

    for _ in range(2):
        cluster.restore("--namespace", shop, "--yes", "--overwrite")

    first, before = cluster.backups
    assert (
        cluster.diff("--namespace", shop, "--backup", before, *JSON).objects.keys() == changed.objects.keys()
    )
    (remaining,) = cluster.diff("--namespace", shop, "--backup", first, *JSON).objects.values()
    assert remaining["fields"] == ["spec.clusterIP", "spec.clusterIPs"]
    assert plane.get("-n", shop, "service", "web")["spec"]["clusterIP"] == address
    assert_child_is_owned(plane, shop)


def test_jobs_pods_quotas_and_applied_fields(plane, cluster, namespace):
    for name in ("running", "done"):
        create(plane, namespace, "batch/v1", "Job", name, spec={"template": {"spec": POD}})
    create(plane, namespace, "v1", "Pod", "bare", spec=POD)
    create(plane, namespace, "v1", "ConfigMap", "applied", "--server-side", verb="apply", data={"a": "1"})
    create(plane, namespace, "v1", "Service", "outside", spec={"clusterIP": "None", "ports": [{"port": 1}]})
    create(plane, namespace, "v1", "Endpoints", "outside", subsets=[{"addresses": [{"ip": "10.0.0.1"}]}])
    create(plane, namespace, "v1", "ResourceQuota", "quota", spec={"hard": {"configmaps": "9", "pods": "9"}})
    (pod,) = plane.get("-n", namespace, "pods", "-l", "job-name=done")["items"]
    succeeded = ("--subresource=status", "-p", '{"status": {"phase": "Succeeded"}}')
    plane.kubectl("-n", namespace, "patch", "pod", pod["metadata"]["name"], *succeeded)
    plane.kubectl("-n", namespace, "wait", "job/done", "--for=condition=Complete", "--timeout=60s")
    cluster.back_up()
    plane.kubectl("delete", "namespace", namespace)

    found = cluster.restore("--namespace", namespace, "--yes", *JSON).objects

    restored = {name for name in found if found[name]["outcome"] == "restored"} - {f"Namespace/{namespace}"}
    assert restored == {
        "Job/running",
        "Pod/bare",
        "ConfigMap/applied",
        "Service/outside",
        "Endpoints/outside",
        "ResourceQuota/quota",
    }
    assert found["Job/done"]["message"] == "it had finished, and does not run again"
    assert cluster.diff("--namespace", namespace, *JSON).objects.keys() == {"Job/done"}
    # It would conflict with any other field manager.
    create(plane, namespace, "v1", "ConfigMap", "applied", "--server-side", verb="apply", data={"a": "2"})


def test_an_address_and_a_port_that_are_taken_after_the_plan_are_given_up(
    plane, cluster, namespace, monkeypatch
):
    spec = {"type": "LoadBalancer", "externalTrafficPolicy": "Local", "ports": [{"port": 80}]}
    create(plane, namespace, "v1", "Service", "web", spec=spec)
    old = plane.get("-n", namespace, "service", "web")["spec"]
    cluster.back_up()
    plane.kubectl("-n", namespace, "delete", "service", "web")

    def approve(*_, **__):
        create(plane, namespace, "v1", "Service", "other", spec=old)
        return True

    monkeypatch.setattr("click.confirm", approve)
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    found = cluster.restore("--namespace", namespace, "svc/web", *JSON).objects["Service/web"]

    assert found["outcome"] == "restored"
    for taken in (old["clusterIP"], old["ports"][0]["nodePort"], old["healthCheckNodePort"]):
        assert f" {taken} was given up" in found["message"]


def test_kubectl_applies_an_export_and_every_text_stays_as_it_was(plane, cluster, shop, tmp_path):
    texts = [
        "y",
        "N",
        "on",
        "1e3",
        "0o17",
        "0x1F",
        "1_000",
        "1:30",
        "2001-1-2",
        "~",
        "",
        " a\n b\n\n",
        "a\r\n\x85\u2028",
        "商店 🛒",
        "<<",
        "=",
    ]
    data = {f"k{number}": text for number, text in enumerate(texts)} | {"y": "key", "1e3": "key"}
    create(plane, shop, "v1", "ConfigMap", "texts", data=data)
    cluster.back_up()
    path = tmp_path / "shop.yaml"

    cluster.export("--namespace", shop, "-w", str(path))

    assert next(yaml.safe_load_all(path.read_text()))["kind"] == "Namespace"
    plane.kubectl("apply", "--dry-run=server", "-f", str(path))
    plane.kubectl("delete", "namespace", shop)
    plane.kubectl("apply", "-f", str(path))
    assert plane.get("-n", shop, "configmap", "texts")["data"] == data


def test_held_rollouts_a_token_and_a_status_come_back(plane, cluster):
    images = hold_rollouts(plane, "held", "old", "new")
    cluster.back_up()
    plane.kubectl("delete", "namespace/held", "priorityclass/held")

    found = cluster.restore("--namespace", "held", "--yes", *JSON).objects

    assert found["Cart/db"]["message"] == "its status is restored too"
    assert_still_held(plane, "held", images)
    plane.kubectl("-n", "held", "wait", "secret/robot-token", "--for=jsonpath={.data.token}", "--timeout=60s")
    assert cluster.diff("--namespace", "held", *JSON).objects == {}
    exported = cluster.export("--namespace", "held", "deploy/web", "-w", "-").out
    plane.kubectl("-n", "held", "delete", "deploy/web", "--cascade=foreground")
    plane.kubectl("apply", "-f", "-", stdin=exported)
    await_images(plane, "held", images)


def test_a_paused_deployment_gets_its_pods_with_the_advised_command(plane, cluster, namespace):
    labels = {"app": "web"}
    template = {"metadata": {"labels": labels}, "spec": {"containers": POD["containers"]}}
    spec = {"paused": True, "selector": {"matchLabels": labels}, "template": template}
    create(plane, namespace, "apps/v1", "Deployment", "web", spec=spec)
    cluster.back_up()
    plane.kubectl("-n", namespace, "delete", "deploy/web")
    printed = cluster.restore("--namespace", namespace, "deploy/web", "--yes")
    assert plane.get("-n", namespace, "pods")["items"] == []

    plane.kubectl(*find_arguments(printed.out, "kubectl rollout"))

    plane.kubectl(
        "-n", namespace, "wait", "deploy/web", "--for=jsonpath={.status.replicas}=1", "--timeout=60s"
    )


def test_overwriting_agrees_with_server_side_apply_an_autoscaler_and_helm(plane, cluster, namespace):
    def deploy(number):
        pod = {
            "metadata": {"labels": {"a": "b"}},
            "spec": {"containers": [{"name": "a", "image": f"v{number}"}]},
        }
        spec = {"selector": {"matchLabels": {"a": "b"}}, "template": pod}
        create(plane, namespace, "apps/v1", "Deployment", "web", "--server-side", verb="apply", spec=spec)
        labels = {"owner": "helm", "name": "web", "version": str(number), "status": "deployed"}
        create(plane, namespace, "v1", "Secret", "", metadata={"name": f"v{number}", "labels": labels})

    deploy(1)
    plane.kubectl("-n", namespace, "autoscale", "deploy/web", "--max=9")
    cluster.back_up()
    deploy(2)
    plane.kubectl("-n", namespace, "label", "secret/v1", "status=superseded", "--overwrite")
    plane.kubectl("-n", namespace, "scale", "deploy/web", "--replicas=8")

    assert (
        "newer revisions of web (2)" in cluster.restore("--namespace", namespace, "--overwrite", "--yes").out
    )

    web = plane.get("-n", namespace, "deploy/web")["spec"]
    assert (web["replicas"], web["template"]["spec"]["containers"][0]["image"]) == (8, "v1")
    assert len(plane.get("-n", namespace, "secrets", "-l", "status=deployed")["items"]) == 1
    # It would conflict with any other field manager.
    deploy(3)


@pytest.mark.parametrize(("advice", "history"), [("helm rollback", "10"), ("helm upgrade", "2")])
def test_helm_agrees_with_the_restored_objects_after_the_advised_command(
    plane, cluster, namespace, tmp_path, advice, history
):
    install = [Path(__file__).parents[2] / "hack/conda-install.sh", "helm", "kubernetes-helm=4"]
    program = subprocess.check_output(install, text=True).strip()

    def helm(*arguments):
        command = [program, "--kubeconfig", plane.folder / "kubeconfig", *arguments]
        return subprocess.check_output(command, env={"HOME": str(tmp_path)}, text=True, timeout=120)

    def write_chart(colour):
        (chart := tmp_path / colour).joinpath("templates").mkdir(parents=True)
        (chart / "Chart.yaml").write_text("{apiVersion: v2, name: web, version: 1.0.0}")
        page = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "page"}, "data": {"a": colour}}
        (chart / "templates/page.yaml").write_text(yaml.safe_dump(page))
        return chart

    def deploy(chart):
        helm("upgrade", "--install", "web", chart, "-n", namespace, "--history-max", history)

    def read_colours():
        released = yaml.safe_load(helm("get", "manifest", "web", "-n", namespace))
        return released["data"]["a"], plane.get("-n", namespace, "configmap/page")["data"]["a"]

    green, red = write_chart("green"), write_chart("red")
    deploy(green)
    cluster.back_up()
    deploy(red)
    deploy(red)
    printed = cluster.restore("--namespace", namespace, "--overwrite", "--yes")
    assert read_colours() == ("red", "green")

    helm(*find_arguments(printed.out, advice, {"CHART": green}))

    assert read_colours() == ("green", "green")
    assert len(plane.get("-n", namespace, "secrets", "-l", "status=deployed")["items"]) == 1
    deploy(red)
    assert read_colours() == ("red", "red")


def test_a_cluster_that_has_not_changed_has_no_differences_and_needs_no_restore(plane, cluster):
    cluster.back_up()
    assert cluster.diff(*JSON).objects == {}
    planned = cluster.restore("-A", "--overwrite", "--dry-run", *JSON).objects
    assert {found["action"] for found in planned.values()} == {"skip"}
    assert "kube-system" not in {found["namespace"] for found in planned.values()}
