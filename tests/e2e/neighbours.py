"""What other teams put into a cluster: a webhook that a pod serves, and other things that refuse requests."""

import base64
import json
import subprocess
from datetime import timedelta

from tests.e2e.live_cluster import LiveCluster
from wdrip.security import pki

GUARD = "guard.example.com"
FINALIZER = "example.com/held"
_HOST = "guard.guard.svc"

# The images have no TLS server, so the pod runs the machine's socat. It denies what is named `forbidden…`.
_SERVE = r"""
folder=/tmp/guard-$HOSTNAME
mkdir -p /host$folder
echo "$PEM" >/host$folder/pem
echo "$ANSWER" >/host$folder/answer
exec busybox chroot /host /usr/bin/socat OPENSSL-LISTEN:8443,fork,reuseaddr,verify=0,cert=$folder/pem \
    "EXEC:/bin/bash $folder/answer"
"""
_ANSWER = r"""
export LC_ALL=C
while IFS= read -r line; do
    [[ ${line,,} != content-length:* ]] || length=${line//[!0-9]/}
    [[ $line == $'\r' ]] || continue
    IFS= read -r -N "$length" review
    [[ $review =~ \"uid\":\"([^\"]*)\" ]] && uid=${BASH_REMATCH[1]}
    verdict='"allowed":true'
    [[ $review != *'"name":"forbidden'* ]] || verdict='"allowed":false,"status":{"message":"not that name"}'
    body='{"apiVersion":"admission.k8s.io/v1","kind":"AdmissionReview",'
    body+='"response":{"uid":"'$uid'",'$verdict'}}'
    printf 'HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n'
    printf 'Content-Length: %s\r\n\r\n%s' ${#body} "$body"
done
"""

DEAD_API = """
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.dead.example.com}
spec:
  group: dead.example.com
  version: v1
  service: {namespace: default, name: web, port: 80}
  insecureSkipTLSVerify: true
  groupPriorityMinimum: 100
  versionPriority: 100
"""

FROZEN_SYSTEM = """
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: frozen}
spec:
  matchConstraints:
    resourceRules:
    - apiGroups: [""]
      apiVersions: [v1]
      operations: ["*"]
      resources: [configmaps]
      resourceNames: [kubeadm-config, kube-proxy, cluster-info]
  validations: [{expression: "false", message: change freeze}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: frozen}
spec: {policyName: frozen, validationActions: [Deny]}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: no-secrets, namespace: kube-system}
spec: {hard: {secrets: 0}}
"""


def apply(cluster: LiveCluster, *objects: dict) -> None:
    cluster.kubectl("apply", "-f", "-", stdin="\n---\n".join(map(json.dumps, objects)))


def install_guard(cluster: LiveCluster, version: str) -> None:
    """A fail-closed webhook on all kinds but Nodes and leases, which exempts only its own namespace. Its pod
    prefers a worker and tolerates a master."""
    ca = pki.new_ca("guard")
    pair = pki.issue_server(ca, _HOST, (_HOST,), timedelta(days=2))
    here, labels = {"name": "guard", "namespace": "guard"}, {"app": "guard"}
    container = {
        "name": "guard",
        "image": f"registry-vpc.cn-hangzhou.aliyuncs.com/acs/kube-proxy:v{version}",
        "imagePullPolicy": "Never",
        "command": ["/bin/busybox", "sh", "-c", _SERVE],
        "env": [{"name": "PEM", "value": pair.certificate + pair.key}, {"name": "ANSWER", "value": _ANSWER}],
        "volumeMounts": [{"name": "host", "mountPath": "/host"}],
        "readinessProbe": {"tcpSocket": {"port": 8443}, "periodSeconds": 2, "timeoutSeconds": 10},
    }
    worker = {
        "matchExpressions": [{"key": "node-role.kubernetes.io/control-plane", "operator": "DoesNotExist"}]
    }
    pod = {
        "containers": [container],
        "volumes": [{"name": "host", "hostPath": {"path": "/"}}],
        "terminationGracePeriodSeconds": 0,
        "tolerations": [
            {"key": f"node-role.kubernetes.io/{role}", "operator": "Exists"}
            for role in ("master", "control-plane")
        ],
        "affinity": {
            "nodeAffinity": {
                "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": worker}]
            }
        },
    }
    template = {"metadata": {"labels": labels}, "spec": pod}
    apply(
        cluster,
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "guard", "labels": labels}},
        {
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": here,
            "spec": {"selector": labels, "ports": [{"port": 443, "targetPort": 8443}]},
        },
        {
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": here,
            "spec": {"selector": {"matchLabels": labels}, "template": template},
        },
    )
    cluster.kubectl("-n", "guard", "rollout", "status", "deployment", "guard", "--timeout=180s")
    others = {"matchExpressions": [{"key": "app", "operator": "NotIn", "values": ["guard"]}]}
    webhook = {
        "name": GUARD,
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "failurePolicy": "Fail",
        "clientConfig": {"service": here, "caBundle": base64.b64encode(ca.certificate.encode()).decode()},
        "namespaceSelector": others,
        "rules": [
            {"apiGroups": [group], "apiVersions": ["*"], "operations": ["*"], "resources": resources}
            for group, resources in _all_but_nodes_and_leases(cluster).items()
        ],
    }
    apply(
        cluster,
        {
            "apiVersion": "admissionregistration.k8s.io/v1",
            "kind": "ValidatingWebhookConfiguration",
            "metadata": {"name": "guard"},
            "webhooks": [webhook],
        },
    )
    await_guard(cluster)


def _all_but_nodes_and_leases(cluster: LiveCluster) -> dict[str, list[str]]:
    found: dict[str, list[str]] = {}
    for name in cluster.kubectl("api-resources", "--verbs=create", "-o", "name").split():
        resource, _, group = name.partition(".")
        if resource not in ("nodes", "leases"):
            found.setdefault(group, []).append(resource)
    return found


def verdict(cluster: LiveCluster, name: str) -> str:
    """Why a ConfigMap of that name would be refused; empty if it would not."""
    command = [str(cluster.program), "--kubeconfig", str(cluster.kubeconfig), "create", "configmap", name]
    done = subprocess.run(
        [*command, "--dry-run=server"], capture_output=True, text=True, check=False, timeout=60
    )
    return done.stderr if done.returncode else ""


def await_guard(cluster: LiveCluster) -> None:
    """Wait until the webhook's pod answers."""
    denied = f'admission webhook "{GUARD}" denied the request: not that name'
    cluster.stack.until(lambda: denied in verdict(cluster, "forbidden"), 240, "the webhook to answer")
    assert verdict(cluster, "harmless") == ""


def hold(cluster: LiveCluster, node: str) -> None:
    """Give the Node a finalizer that nobody removes."""
    patch = json.dumps({"metadata": {"finalizers": [FINALIZER]}})
    cluster.kubectl("patch", "node", node, "--type", "merge", "--patch", patch)
