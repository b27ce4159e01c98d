#!/bin/bash
# Deletes the restored objects of machines that are gone, through the private API server.
kubectl() { command kubectl --request-timeout=30s "$@"; }

# delete KIND NAMESPACE NAME...: in batches, because a cluster may have a thousand Nodes.
delete() {
    local kind=$1 namespace=$2
    shift 2
    while (($#)); do
        kubectl delete "$kind" "${@:1:100}" ${namespace:+--namespace "$namespace"} --ignore-not-found --wait=false
        shift $(($# < 100 ? $# : 100))
    done
}

# Force-deletes pods. The garbage collector would take minutes, in which their Deployments count them as running.
delete_pods_where() {
    kubectl delete pods --all-namespaces --field-selector "$1" --force --grace-period=0 --wait=false
}

# Prints a line for each pod of a Node: its namespace, its name, and the volumes that may have a user's data.
list_pods_on() {
    local volumes='{.spec.volumes[*].persistentVolumeClaim.claimName} {.spec.volumes[*].hostPath.path}'
    kubectl get pods --all-namespaces --field-selector "spec.nodeName=$1" \
        --output "jsonpath={range .items[*]}{.metadata.namespace} {.metadata.name} $volumes{\"\n\"}{end}" |
        sed -E 's/^(kube-system (etcd|kube-(apiserver|controller-manager|scheduler|proxy))-[^ ]*) .*/\1/'
}

# Succeeds if the cluster is known to have no PersistentVolume, and no pod that may have data on this Node.
shows_no_data() {
    local volumes pods
    volumes=$(kubectl get persistentvolumes --output=name) && pods=$(list_pods_on "$1") &&
        [[ -z $volumes && -z $(awk 'NF > 2' <<<"$pods") ]]
}

# Cordons a Node and deletes only its pods without such volumes. The Node and the other pods show which data it has.
preserve_for_volumes() {
    kubectl cordon "$1"
    list_pods_on "$1" | while read -r namespace pod volumes; do
        [[ -z $pod || -n $volumes ]] ||
            kubectl delete pod "$pod" --namespace "$namespace" --ignore-not-found --force --grace-period=0 --wait=false
    done
}

# Cordons the deleted Nodes that a finalizer still holds. Only the finalizer's owner may remove it.
cordon_terminating() {
    kubectl get nodes --output 'jsonpath={range .items[?(@.metadata.deletionTimestamp)]}{.metadata.name}{"\n"}{end}' |
        while read -r node; do
            [[ " ${nodes//$'\n'/ } " != *" $node "* ]] || kubectl cordon "$node"
        done
}

# A user may have withdrawn this consent after the backup, and it cannot be told from one that still applies.
withdraw_consent() {
    local key=wdrip/delete-local-volumes annotated
    annotated=$(kubectl get nodes --output "jsonpath={range .items[*]}{.metadata.name} {.metadata.annotations.$key}{\"\n\"}{end}" |
        awk 'NF > 1 { print $1 }')
    # shellcheck disable=SC2086
    [[ -z $annotated ]] || kubectl annotate node $annotated "$key-"
}

# edit_proxy FIELD SED_SCRIPT: edits the JSON of kube-proxy's ConfigMap, which may be immutable.
edit_proxy() {
    kubectl get configmap kube-proxy --namespace kube-system --ignore-not-found --output json |
        sed -E "$2" >"$PRIVATE/proxy.json"
    [[ ! -s $PRIVATE/proxy.json ]] || kubectl replace --filename "$PRIVATE/proxy.json" ||
        kubectl replace --force --wait=false --filename "$PRIVATE/proxy.json" || say "note: kube-proxy keeps its $1"
}

# Points kube-proxy to this API server. The restored ConfigMap names the other cluster's.
point_proxy_here() {
    edit_proxy server "/^ *\"kubeconfig.conf\":/s|(server: *)[^\\\"]*|\1https://$WDRIP_ENDPOINT_NAME:6443|g"
}

# Sets the mode before any kube-proxy reads the restored ConfigMap, so that the worker nodes keep theirs.
set_proxy_mode() {
    edit_proxy mode '/^ *"config.conf":/s/(\\n|": ")mode:([^\\"]|\\")*/\1mode: '"$WDRIP_PROXY_MODE/"
}

# Assigns the first free range, as the controller manager would if it were running.
assign_pod_range() {
    local range
    [[ -n $WDRIP_POD_CIDR && -z $(kubectl get node "$WDRIP_NODE_NAME" --output 'jsonpath={.spec.podCIDR}') ]] || return 0
    range=$(kubectl get nodes --output 'jsonpath={range .items[*]}{.spec.podCIDR}{"\n"}{end}' |
        awk -F'[./]' -v cluster="$WDRIP_POD_CIDR" -v mask="$WDRIP_NODE_MASK" '
            NF == 5 { used[sprintf("%.0f", (($1 * 256 + $2) * 256 + $3) * 256 + $4)] }
            END {
                split(cluster, c, /[.\/]/)
                first = ((c[1] * 256 + c[2]) * 256 + c[3]) * 256 + c[4]
                for (a = first; a < first + 2 ^ (32 - c[5]); a += 2 ^ (32 - mask))
                    if (!(sprintf("%.0f", a) in used)) {
                        printf "%d.%d.%d.%d/%d", a / 2 ^ 24, a / 2 ^ 16 % 256, a / 256 % 256, a % 256, mask
                        exit
                    }
            }')
    [[ -z $range ]] || kubectl patch node "$WDRIP_NODE_NAME" --type merge \
        --patch "{\"spec\": {\"podCIDR\": \"$range\", \"podCIDRs\": [\"$range\"]}}"
}

# pem_as_json NAME: prints a file of certificates as a JSON string.
pem_as_json() {
    printf '"%s"' "$(awk '{ printf "%s\\n", $0 }' "/etc/kubernetes/pki/$1")"
}

# Replaces the backup's CAs before any pod reads them. kubeadm has already done that in cluster-info.
publish_cas() {
    local ca authentication=extension-apiserver-authentication
    ca=$(pem_as_json ca.crt)
    # API servers only add CAs to this ConfigMap. They create it again if it is deleted because it is immutable.
    kubectl patch configmap $authentication --namespace kube-system --type merge --patch \
        "{\"data\": {\"client-ca-file\": $ca, \"requestheader-client-ca-file\": $(pem_as_json front-proxy-ca.crt)}}" ||
        delete configmap kube-system $authentication
    # They are patched by name, because a list would read every ConfigMap in the cluster.
    kubectl get namespaces --output=name |
        sed 's|.*/\(.*\)|{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"kube-root-ca.crt","namespace":"\1"}}|' |
        kubectl patch --filename - --type merge --patch "{\"data\": {\"ca.crt\": $ca}}" >/dev/null ||
        say "note: the controller manager publishes the CAs in the remaining namespaces"
}

# The current CA would sign a request that was made with retired credentials. A kubelet repeats its request.
delete_unsigned_requests() {
    local requests unsigned
    requests=$(kubectl get certificatesigningrequests \
        --output 'jsonpath={range .items[*]}{.spec.signerName}{"\t"}{.status.certificate}{"\t"}{.metadata.name}{"\n"}{end}')
    # Their names may contain spaces, or begin with a hyphen.
    mapfile -t unsigned < <(awk -F'\t' '$1 ~ /^kubernetes\.io\// && $2 == "" { print $3 }' <<<"$requests")
    ((${#unsigned[@]} == 0)) ||
        kubectl delete certificatesigningrequests --ignore-not-found --wait=false -- ${unsigned[@]+"${unsigned[@]}"} ||
        say "note: not all unsigned certificate requests were deleted"
}

start_private_api
await_private_api
if [[ -e /etc/wdrip/rotation/serial ]]; then
    publish_cas
    delete_unsigned_requests
fi
[[ -z $WDRIP_PROXY_MODE ]] || set_proxy_mode
nodes=$WDRIP_NODES
for node in $WDRIP_STOPPED; do
    if shows_no_data "$node"; then nodes+=" $node"; else preserve_for_volumes "$node"; fi
done
if [[ $WDRIP_ALL_OTHERS == yes ]]; then
    nodes=$(kubectl get nodes --output=name | sed 's,^node/,,' | grep --fixed-strings --line-regexp --invert-match "$WDRIP_NODE_NAME" || true)
fi
attachments=$(kubectl get volumeattachments --output=jsonpath='{range .items[*]}{.spec.nodeName} {.metadata.name}{"\n"}{end}' |
    awk 'NR == FNR { gone[$1]; next } $1 in gone { print $2 }' <(tr ' ' '\n' <<<"$nodes") -)
# Names have no spaces.
# shellcheck disable=SC2086
delete node "" $nodes
assign_pod_range
cordon_terminating
withdraw_consent
# shellcheck disable=SC2086
delete lease kube-node-lease $nodes
if [[ $WDRIP_ALL_OTHERS == yes ]]; then
    delete_pods_where "spec.nodeName!=,spec.nodeName!=$WDRIP_NODE_NAME"
    point_proxy_here
else
    for node in $nodes; do
        delete_pods_where "spec.nodeName=$node"
    done
fi
# shellcheck disable=SC2086
delete volumeattachment "" $attachments

# A token that was revoked after the backup would be valid again.
kubectl get secrets --namespace kube-system --field-selector type=bootstrap.kubernetes.io/token \
    --output=jsonpath='{range .items[*]}{.metadata.name}{"\n"}{end}' | while IFS= read -r secret; do
    [[ -z $secret ]] || delete secret kube-system "$secret"
done
say "clean"
