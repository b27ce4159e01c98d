"""A namespace with held rollouts, a mounted token, a PriorityClass and a custom resource with a status."""

import json
import time

from tests.objects.shop import CRD, cart

STATUS = {"clusterId": "first"}

_OBJECTS = """
apiVersion: v1
kind: Namespace
metadata: {name: HELD}
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: HELD}
value: 10
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: robot}
---
apiVersion: v1
kind: Secret
metadata: {name: robot-token, annotations: {kubernetes.io/service-account.name: robot}}
type: kubernetes.io/service-account-token
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      priorityClassName: HELD
      terminationGracePeriodSeconds: 0
      tolerations: [{operator: Exists}]
      volumes: [{name: token, secret: {secretName: robot-token}}]
      containers: [{CONTAINER, volumeMounts: [{name: token, mountPath: /robot}]}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 3
  serviceName: db
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 2}}
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 0
      tolerations: [{operator: Exists}]
      containers: [{CONTAINER}]
---
apiVersion: HELD.example.com/v1
kind: Cart
metadata: {name: db}
"""


def hold_rollouts(cluster, namespace: str, old: str, new: str) -> list[tuple[str, str]]:
    """Create the namespace, and return its `list_images`. Only one pod gets the `new` image."""

    def patch(name, content, *flags):
        cluster.kubectl("-n", namespace, "patch", name, "-p", json.dumps(content), *flags)

    group = f"{namespace}.example.com"
    cluster.kubectl(
        "apply", "-f", "-", stdin=CRD.replace("GROUP", group) + "    subresources: {status: {}}\n"
    )
    cluster.kubectl("wait", f"crd/carts.{group}", "--for=condition=Established", "--timeout=60s")
    container = f'name: main, image: "{old}", imagePullPolicy: Never, command: [/bin/busybox, sleep, "86400"]'
    text = _OBJECTS.replace("HELD", namespace).replace("CONTAINER", container)
    cluster.kubectl("-n", namespace, "apply", "-f", "-", stdin=text)
    patch(f"carts.{group}/db", {"status": STATUS}, "--subresource=status", "--type=merge")
    await_images(cluster, namespace, [(name, old) for name in ("db-0", "db-1", "db-2", "web")])
    newer = {"template": {"spec": {"containers": [{"name": "main", "image": new, "command": None}]}}}
    patch("deployment/web", {"spec": newer | {"paused": True}})
    patch("statefulset/db", {"spec": newer})
    cluster.kubectl(
        "-n", namespace, "wait", "sts/db", "--for=jsonpath={.status.observedGeneration}=2", "--timeout=60s"
    )
    # Without a kubelet no pod is Ready, so the controller might not replace this one by itself.
    cluster.kubectl("-n", namespace, "delete", "pod/db-2", "--ignore-not-found", "--wait=false")
    images = [("db-0", old), ("db-1", old), ("db-2", new), ("web", old)]
    await_images(cluster, namespace, images)
    return images


def list_images(cluster, namespace: str) -> list[tuple[str, str]]:
    """Return each pod's image, after its name or that of its Deployment."""
    pods = ((pod["metadata"]["labels"], pod["spec"]) for pod in cluster.get("-n", namespace, "pods")["items"])
    return sorted(
        (spec.get("hostname", labels["app"]), spec["containers"][0]["image"]) for labels, spec in pods
    )


def await_images(cluster, namespace: str, images: list[tuple[str, str]]) -> None:
    deadline = time.monotonic() + 180
    while (found := list_images(cluster, namespace)) != images:
        assert time.monotonic() < deadline, found
        time.sleep(1)


def assert_still_held(cluster, namespace: str, images: list[tuple[str, str]]) -> None:
    await_images(cluster, namespace, images)
    web = cluster.get("-n", namespace, "deployment", "web")["spec"]
    assert (web["paused"], web["template"]["spec"]["containers"][0]["image"]) == (True, dict(images)["db-2"])
    assert cart(cluster, namespace, "db")["status"] == STATUS
    cluster.kubectl("-n", namespace, "delete", "pod/db-0")
    await_images(cluster, namespace, images)
