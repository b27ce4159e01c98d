#!/usr/bin/env bash
# Creates a cluster of the newest Kubernetes on this machine: local stack, package, create, watch, get, kubectl, and a
# pod that reaches a Service by its name (`make demo`).
# Leaves everything running; `make down` removes it. Run again, it continues where it stopped.
set -euo pipefail
cd "$(dirname "$0")/.."

hack/prepare-machines.sh 1.37.3

PATH="$PWD/.venv/bin:$PATH"
state=${HOME}/.wdrip/local
demo=$state/demo

step() {
  printf '\n\033[1m$ %s\033[0m\n' "$*"
  "$@"
}

step wdrip up
# A user's own configuration may have another current context and another Temporal server.
export WDRIP_CONTEXT=local
TEMPORAL_ADDRESS=127.0.0.1:$(python -c 'import json, sys; print(json.load(open(sys.argv[1]))["temporal"])' "$state/ports.json")
web=http://127.0.0.1:$(python -c 'import json, sys; print(json.load(open(sys.argv[1]))["webUi"])' "$state/ports.json")
export TEMPORAL_ADDRESS

export CLUSTER_NAME=kubernetes-id-001 \
  REGION=cn-hangzhou ZONE_ID=cn-hangzhou-k \
  IMAGE_ID=acs:alibaba_cloud_linux_3_2104_x64_container_optimized \
  DISK_TYPE=cloud_essd \
  INSTANCE_TYPE=ecs.c6.xlarge
TOKEN=$(wdrip token new)
export TOKEN
mkdir -p "$demo"
(
  umask 077
  cat >"$demo/config.yaml" <<CONFIG
clusterid: "${CLUSTER_NAME}"
iaas:
  workerCount: 1
  image: "${IMAGE_ID}"
  disk:
    size: 40G
    type: "${DISK_TYPE}"
  region: "${REGION}"
  zoneid: ${ZONE_ID}
  instance: "${INSTANCE_TYPE}"
registry: registry-vpc.${REGION}.aliyuncs.com
namespace: default
cloudType: public
kubernetes:
  name: kubernetes
  version: 1.37.3
  kubeadmToken: ${TOKEN}
etcd:
  name: etcd
  version: v3.7.4
runtime:
  name: containerd
  version: 2.4.3
sans:
  - 192.168.0.1
network:
  mode: nftables
  podcidr: 172.16.0.1/16
  svccidr: 172.19.0.1/20
  domain: cluster.domain
  netMask: 25
CONFIG
)

mkdir -p "$demo/bin"
step wdrip build --upload --extract kubectl "$demo/bin/kubectl"
if wdrip get --name "$CLUSTER_NAME" >/dev/null 2>&1; then
  echo "cluster $CLUSTER_NAME already exists"
else
  step wdrip create --config "$demo/config.yaml"
fi
step wdrip watch --name "$CLUSTER_NAME"
step wdrip get
step wdrip get -r kubeconfig -n "$CLUSTER_NAME" -w "$demo/kubeconfig"
export PATH=$demo/bin:$PATH KUBECONFIG=$demo/kubeconfig
step kubectl get nodes

# A pod asks for a Service by its name: that of CoreDNS, which serves metrics over HTTP. The machines reach no registry
# and the official images have no HTTP client, so the pod has CoreDNS' image and borrows curl from its machine.
image=$(kubectl --namespace kube-system get deployment coredns --output 'jsonpath={.spec.template.spec.containers[0].image}')
cat >"$demo/pod.yaml" <<POD
apiVersion: v1
kind: Pod
metadata: {name: wdrip-demo}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 0
  tolerations: [{operator: Exists}]
  containers:
  - name: curl
    image: $image
    command: [/usr/bin/curl, --silent, --show-error, --fail, --max-time, "3", --retry, "4", --retry-all-errors]
    args:
    - --output
    - /dev/null
    - --write-out
    - '%{url}: resolved to %{remote_ip}, HTTP status %{http_code}\\n'
    - http://kube-dns.kube-system.svc:9153/metrics
    volumeMounts:
    - {name: usr, mountPath: /usr, readOnly: true}
    - {name: lib, mountPath: /lib, readOnly: true}
    - {name: lib64, mountPath: /lib64, readOnly: true}
  volumes:
  - {name: usr, hostPath: {path: /usr}}
  - {name: lib, hostPath: {path: /usr/lib}}
  - {name: lib64, hostPath: {path: /usr/lib64}}
POD
remove_pod() {
  kubectl delete pod wdrip-demo --ignore-not-found --timeout=30s >/dev/null
}
# A run that was killed may have left it.
remove_pod
trap remove_pod EXIT
step kubectl create --filename "$demo/pod.yaml"
step kubectl wait pod wdrip-demo '--for=jsonpath={.status.phase}=Succeeded' --timeout=60s || {
  kubectl describe pod wdrip-demo
  kubectl logs wdrip-demo
  exit 1
}
step kubectl logs wdrip-demo

cat <<NEXT

The cluster runs on this machine. Look around:
  Temporal Web UI   $web/namespaces/default/workflows/$CLUSTER_NAME
                    (tab User Metadata: the cluster's state)
  in your shell     export WDRIP_CONTEXT=local TEMPORAL_ADDRESS=$TEMPORAL_ADDRESS KUBECONFIG=$demo/kubeconfig
                    export PATH=$PWD/.venv/bin:$demo/bin:\$PATH
  then try          wdrip get -n $CLUSTER_NAME -o yaml
                    kubectl get masterset,nodepool
                    kubectl get pods --all-namespaces
                    wdrip delete -n $CLUSTER_NAME
  the end           make down
NEXT
