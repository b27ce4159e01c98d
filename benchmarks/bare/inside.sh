#!/bin/bash
# Run inside the machine with its address: from an unpacked /package to a Ready control plane node on which names resolve.
# As an administrator would do it with the newest Kubernetes.
set -Eeuo pipefail
address=$1
name=bare
export CONTAINERD_SUPPRESS_DEPRECATION_WARNINGS=true
repository=wdrip.local
pki=/etc/kubernetes/pki
mkdir -p /opt/cni/bin /etc/cni/net.d /etc/containerd "$pki/etcd"
cp --link /package/bin/* /usr/local/bin/
cp --link /package/cni/* /opt/cni/bin/
[[ ! -d /package/sbin ]] || cp --link /package/sbin/* /usr/local/sbin/
echo 1 >/proc/sys/net/ipv4/ip_forward
echo "$address apiserver" >>/etc/hosts

pause=$(tar --extract --to-stdout --file "$(echo /package/images/pause*.tar)" manifest.json | grep -o "$repository/pause:[^\"]*")
# Without CAP_SYS_RESOURCE a sandbox with a lowered OOM score would not start.
restrict=true
((((16#$(awk '/^CapEff:/ { print $2 }' /proc/self/status)) >> 24) & 1)) && restrict=false
cat >/etc/containerd/config.toml <<TOML
version = 3
[plugins."io.containerd.cri.v1.images".pinned_images]
sandbox = "$pause"
[plugins."io.containerd.cri.v1.runtime"]
restrict_oom_score_adj = $restrict
TOML
systemd-run --quiet --unit=containerd --property=Delegate=yes --property=KillMode=process containerd

# A CA for etcd and one certificate for all clients and peers.
openssl req -x509 -newkey rsa:2048 -nodes -days 365 -subj /CN=etcd-ca -keyout "$pki/etcd/ca.key" -out "$pki/etcd/ca.crt" 2>/dev/null
openssl req -newkey rsa:2048 -nodes -subj /CN=etcd -keyout "$pki/etcd/node.key" 2>/dev/null |
    openssl x509 -req -CA "$pki/etcd/ca.crt" -CAkey "$pki/etcd/ca.key" -CAcreateserial -days 365 -out "$pki/etcd/node.crt" \
        -extfile <(echo "subjectAltName=IP:$address") 2>/dev/null
[[ ! -e /snapshot.db ]] || etcdutl snapshot restore /snapshot.db --name "$name" --data-dir /var/lib/etcd/data \
    --initial-cluster "$name=https://$address:2380" --initial-advertise-peer-urls "https://$address:2380" >/dev/null 2>&1
systemd-run --quiet --unit=etcd --property=Type=notify --property=StateDirectory=etcd etcd --name "$name" \
    --data-dir /var/lib/etcd/data --listen-client-urls "https://$address:2379" --advertise-client-urls "https://$address:2379" \
    --listen-peer-urls "https://$address:2380" --initial-advertise-peer-urls "https://$address:2380" \
    --initial-cluster "$name=https://$address:2380" \
    --client-cert-auth --trusted-ca-file "$pki/etcd/ca.crt" --cert-file "$pki/etcd/node.crt" --key-file "$pki/etcd/node.key" \
    --peer-client-cert-auth --peer-trusted-ca-file "$pki/etcd/ca.crt" --peer-cert-file "$pki/etcd/node.crt" \
    --peer-key-file "$pki/etcd/node.key"

until ctr version >/dev/null 2>&1; do sleep 0.1; done
printf '%s\n' /package/images/*.tar | xargs --max-procs=2 --max-args=1 ctr --namespace k8s.io images import --local >/dev/null

cat >/etc/systemd/system/kubelet.service <<'UNIT'
[Service]
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
ExecStart=/usr/local/bin/kubelet --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf --kubeconfig=/etc/kubernetes/kubelet.conf --config=/var/lib/kubelet/config.yaml $KUBELET_KUBEADM_ARGS
Restart=always
RestartSec=2
KillMode=process
UNIT
systemctl daemon-reload

# The safe defaults of a create. The cluster of a snapshot has none, because its Secrets would need its key.
api_server='' reserved=''
if [[ ! -e /snapshot.db ]]; then
    # kubeadm mounts this folder into the API server.
    cat >"$pki/encryption.yaml" <<YAML
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: [secrets]
  providers: [{secretbox: {keys: [{name: key1, secret: "$(openssl rand -base64 32)"}]}}, {identity: {}}]
YAML
    cat >"$pki/audit.yaml" <<'YAML'
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
- {level: None, nonResourceURLs: ["/healthz*", "/livez*", "/readyz*"]}
- {level: None, verbs: [get, update], resources: [{group: coordination.k8s.io, resources: [leases]}]}
- {level: Metadata}
YAML
    api_server="apiServer:
  extraArgs:
  - {name: encryption-provider-config, value: $pki/encryption.yaml}
  - {name: audit-policy-file, value: $pki/audit.yaml}
  - {name: audit-log-path, value: /var/log/audit/kubernetes.log}
  extraVolumes: [{name: audit-log, hostPath: /var/log/audit, mountPath: /var/log/audit, pathType: DirectoryOrCreate}]"
    reserved='kubeReserved: {cpu: 270m, memory: 1Gi}'
fi
cat >/kubeadm.yaml <<YAML
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: $address}
nodeRegistration:
  name: $name
  criSocket: unix:///run/containerd/containerd.sock
  kubeletExtraArgs: [{name: node-ip, value: $address}]
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $(kubeadm version --output short)
imageRepository: $repository
controlPlaneEndpoint: apiserver:6443
networking: {podSubnet: 172.16.0.0/16, serviceSubnet: 172.19.0.0/20}
etcd:
  external: {endpoints: ["https://$address:2379"], caFile: $pki/etcd/ca.crt, certFile: $pki/etcd/node.crt, keyFile: $pki/etcd/node.key}
$api_server
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: cgroupfs
cgroupsPerQOS: false
enforceNodeAllocatable: [none]
failCgroupV1: false
failSwapOn: false
$reserved
---
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
mode: nftables
conntrack: {maxPerCore: 0, min: 0}
YAML
kubeadm init --config /kubeadm.yaml --ignore-preflight-errors all >/kubeadm.log 2>&1 || { cat /kubeadm.log; exit 1; }

export KUBECONFIG=/etc/kubernetes/admin.conf
trap '{ kubectl get pods --all-namespaces --output wide; tail -n 5 /var/log/containers/*.log; } >&2' ERR
# The snapshot has another CA, and a pod that starts before the controller manager has published this one never connects.
[[ ! -e /snapshot.db ]] ||
    kubectl --namespace kube-system create configmap kube-root-ca.crt --from-file "$pki/ca.crt" --dry-run=client --output yaml |
    kubectl replace --filename - >/dev/null
until range=$(kubectl get node "$name" --output 'jsonpath={.spec.podCIDR}') && [[ -n $range ]]; do sleep 0.3; done
cat >/etc/cni/net.d/10-bridge.conflist <<JSON
{"cniVersion": "0.3.1", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0", "isGateway": true, "ipMasq": true,
  "ipam": {"type": "host-local", "ranges": [[{"subnet": "$range"}]], "routes": [{"dst": "0.0.0.0/0"}]}}]}
JSON
# Of a restored cluster: Nodes whose machines are gone, with their pods.
kubectl delete nodes --field-selector "metadata.name!=$name" >/dev/null
kubectl get pods --namespace kube-system --output 'jsonpath={range .items[*]}{.spec.nodeName} {.metadata.name}{"\n"}{end}' |
    awk -v name="$name" 'NF == 2 && $1 != name { print $2 }' |
    xargs --no-run-if-empty kubectl delete pods --namespace kube-system --force >/dev/null 2>&1
kubectl wait --for=condition=Ready "node/$name" --timeout=120s >/dev/null
# `wdrip create` ends when names resolve and Services are reached.
kubectl --namespace kube-system rollout status daemonset/kube-proxy --timeout=120s >/dev/null
kubectl --namespace kube-system rollout status deployment/coredns --timeout=120s >/dev/null
kubectl get nodes
kubectl --namespace kube-system get pods
