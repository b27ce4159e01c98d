#!/bin/bash
# Installs the pod network service (pod-network.sh), and waits up to WDRIP_SECONDS for its first success. Before a join
# that is 0: the service then configures the network as soon as the Node has its range.
admin=/etc/kubernetes/admin.conf
network=/etc/cni/net.d/10-wdrip.conflist
known=/var/lib/wdrip/pod-network.nodes

node() {
    local kubeconfig=$admin
    [[ -e $kubeconfig ]] || kubeconfig=/etc/kubernetes/kubelet.conf
    kubectl --kubeconfig "$kubeconfig" get node "$WDRIP_NODE_NAME" --output "jsonpath=$1"
}

# Sets `range`.
has_network() {
    range=$(node '{.spec.podCIDR}') && [[ -n $range ]] && grep -q "\"$range\"" "$network"
}

start_service() {
    [[ $(systemctl is-active wdrip-pod-network || true) != active ]] || return 0
    # This also reloads the unit files.
    systemctl enable --quiet wdrip-pod-network
    systemctl start wdrip-pod-network
}

# The only Node of a new cluster takes the first range itself, seconds before the controller manager would assign it.
# The controller manager keeps an existing range. The network is written first, so the kubelet is Ready at once.
take_first_range() {
    [[ -n $WDRIP_FIRST_RANGE && ! -s $known && -z $(node '{.spec.podCIDR}') ]] || return 0
    [[ $(kubectl --kubeconfig "$admin" get nodes --output name) == "node/$WDRIP_NODE_NAME" ]] || return 0
    echo "$WDRIP_NODE_NAME $(node '{.status.addresses[?(@.type=="InternalIP")].address}') $WDRIP_FIRST_RANGE" |
        write_file "$known" 644 >/dev/null
    start_service
    wait_until 20 "the network to be written" test -s "$network" || return 0
    kubectl --kubeconfig "$admin" patch node "$WDRIP_NODE_NAME" --type merge \
        --patch "{\"spec\": {\"podCIDR\": \"$WDRIP_FIRST_RANGE\", \"podCIDRs\": [\"$WDRIP_FIRST_RANGE\"]}}" ||
        say "the controller manager assigned a range first"
}

# Lets kubelets read all Nodes, even if the Node authorizer of a later version does not.
allow_nodes_to_see_nodes() {
    kubectl --kubeconfig "$admin" auth reconcile --filename - <<'YAML'
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: wdrip-pod-network
rules:
- apiGroups: [""]
  resources: [nodes]
  verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: wdrip-pod-network
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: wdrip-pod-network
subjects:
- apiGroup: rbac.authorization.k8s.io
  kind: Group
  name: system:nodes
YAML
}

# Nothing else writes the role, and no machine can join without it. But a user's policy must not stop a recovery.
ensure_role() {
    local output tries=0
    until output=$(allow_nodes_to_see_nodes 2>&1); do
        say "$output"
        [[ $output != *webhook* && $output != *denied* ]] || return 0
        ((++tries < 10)) || return 1
        sleep 0.5
    done
}

[[ -z $WDRIP_FIRST_RANGE ]] || ensure_role &
role=$!
changed=$(write_file /usr/local/lib/wdrip/pod-network 755 <<<"$WDRIP_PROGRAM"
    write_file /etc/systemd/system/wdrip-pod-network.service 644 <<<"$WDRIP_UNIT"
    printf 'WDRIP_NODE_NAME=%s\nWDRIP_POD_CIDR=%s\n' "$WDRIP_NODE_NAME" "$WDRIP_POD_CIDR" |
        write_file /etc/wdrip/pod-network.env 644)
[[ -z $changed ]] || systemctl stop wdrip-pod-network
take_first_range
start_service
wait "$role" || fail 1 "cannot create the ClusterRole wdrip-pod-network and its binding"
((WDRIP_SECONDS > 0)) || exit 0
wait_until "$WDRIP_SECONDS" "the node to have its pod range, and the network to be written" has_network || {
    tail_unit wdrip-pod-network 20
    fail "$NOT_IN_TIME" "the node $WDRIP_NODE_NAME has no podCIDR; is the controller manager running?"
}
say "pods of $WDRIP_NODE_NAME get addresses from $range"
