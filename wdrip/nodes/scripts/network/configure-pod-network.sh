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

# metadata_rule OPTION: checks or deletes the rule that the service adds last for the metadata service.
metadata_rule() {
    iptables -w -t mangle "$1" POSTROUTING -d "$WDRIP_METADATA" -m addrtype ! --src-type LOCAL -j DROP \
        -m comment --comment wdrip-pod-network 2>/dev/null
}

allow_metadata() {
    ip rule delete pref 10 from "$WDRIP_POD_CIDR" to "$WDRIP_METADATA" prohibit 2>/dev/null || true
    ! metadata_rule -C || metadata_rule -D || fail 1 "cannot remove the rule that blocks the metadata service"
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
    printf 'WDRIP_%s=%s\n' NODE_NAME "$WDRIP_NODE_NAME" POD_CIDR "$WDRIP_POD_CIDR" \
        METADATA "${WDRIP_BLOCKS_METADATA:+$WDRIP_METADATA}" | write_file /etc/wdrip/pod-network.env 644)
[[ -z $changed ]] || systemctl stop wdrip-pod-network
[[ -n $WDRIP_BLOCKS_METADATA ]] || allow_metadata
take_first_range
start_service
wait "$role" || fail 1 "cannot create the ClusterRole wdrip-pod-network and its binding"
((WDRIP_SECONDS > 0)) || exit 0
wait_until "$WDRIP_SECONDS" "the node to have its pod range, and the network to be written" has_network || {
    tail_unit wdrip-pod-network 20
    fail "$NOT_IN_TIME" "the node $WDRIP_NODE_NAME has no podCIDR; is the controller manager running?"
}
[[ -z $WDRIP_BLOCKS_METADATA ]] || wait_until 60 "the metadata service to be blocked" metadata_rule -C ||
    fail_with_unit wdrip-pod-network "pods could reach the metadata service; see network.blockMetadata"
say "pods of $WDRIP_NODE_NAME get addresses from $range"
