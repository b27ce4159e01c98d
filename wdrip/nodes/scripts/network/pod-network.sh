#!/bin/bash
# A service that reconciles this node's pod network with the cluster's Nodes: the CNI configuration from the Node's
# podCIDR, a VXLAN device, and a route to every other node. Nodes need no coordination, because a node's VXLAN hardware
# address is derived from its IP address. Environment: WDRIP_NODE_NAME, WDRIP_POD_CIDR.
set -uo pipefail
export LC_ALL=C HOME=/root KUBECONFIG=/etc/kubernetes/kubelet.conf

DEVICE=wdrip0
VXLAN_ID=1
PORT=4789          # VXLAN's own (RFC 7348)
OVERHEAD=50        # bytes of IPv4, UDP, VXLAN and Ethernet headers around each packet
RELIST_SECONDS=600 # a watch should miss nothing; this is for when it did
KNOWN=/var/lib/wdrip/pod-network.nodes
CNI_FILE=/etc/cni/net.d/10-wdrip.conflist

# Node name -> "IP RANGE".
declare -A nodes=()

say() {
    echo "$*"
}

hardware_address() {
    # shellcheck disable=SC2046,SC2086  # four numbers
    printf '02:77:%02x:%02x:%02x:%02x\n' ${1//./ }
}

# first_address RANGE: the bridge's address. The VXLAN device has it too, so that other nodes can route replies to what
# this node itself sends to their pods.
first_address() {
    local base=${1%/*}
    echo "${base%.*}.$((${base##*.} + 1))"
}

# mtu_of IP: the MTU of the interface with that address, minus the VXLAN overhead.
mtu_of() {
    local interface
    interface=$(ip -o -4 address show | awk -v ip="$1" '{ split($4, a, "/") } a[1] == ip { print $2; exit }')
    [[ -n $interface ]] && echo $(($(<"/sys/class/net/$interface/mtu") - OVERHEAD))
}

# write_network RANGE MTU
write_network() {
    [[ $(cat "$CNI_FILE" 2>/dev/null) != *"\"mtu\": $2,"*"\"$1\""* ]] || return 0
    # A node that was registered again may have another range; the plug-in would reject the present bridge.
    [[ ! -e $CNI_FILE ]] || ip address flush dev cni0 2>/dev/null
    mkdir -p "${CNI_FILE%/*}"
    cat >"$CNI_FILE.new" <<JSON
{
  "cniVersion": "0.3.1",
  "name": "wdrip",
  "plugins": [
    {
      "type": "bridge", "bridge": "cni0", "isGateway": true, "hairpinMode": true, "mtu": $2,
      "ipam": {"type": "host-local", "ranges": [[{"subnet": "$1"}]], "routes": [{"dst": "0.0.0.0/0"}]}
    },
    {"type": "portmap", "capabilities": {"portMappings": true}}
  ]
}
JSON
    mv -f "$CNI_FILE.new" "$CNI_FILE"
    say "pods of this node get addresses from $1, packets up to $2 bytes"
}

# ensure_device IP RANGE MTU
ensure_device() {
    local wanted=" $VXLAN_ID local $1 "
    if [[ $(ip -d link show "$DEVICE" 2>/dev/null) != *"vxlan id$wanted"*"dstport $PORT"* ]]; then
        ip link delete "$DEVICE" 2>/dev/null
        ip link add "$DEVICE" address "$(hardware_address "$1")" type vxlan id "$VXLAN_ID" local "$1" \
            dstport "$PORT" nolearning || return 1
    fi
    ip link set "$DEVICE" mtu "$3" up
    ip address replace "$(first_address "$2")/32" dev "$DEVICE"
    ip -o -4 address show dev "$DEVICE" | awk -v own="$(first_address "$2")/32" '$4 != own { print $4 }' |
        while read -r other; do ip address delete "$other" dev "$DEVICE"; done
}

# ensure_rule TABLE CHAIN RULE...
ensure_rule() {
    local table=$1 chain=$2
    shift 2
    iptables -w -t "$table" -C "$chain" "$@" -m comment --comment wdrip-pod-network 2>/dev/null ||
        iptables -w -t "$table" -A "$chain" "$@" -m comment --comment wdrip-pod-network
}

ensure_rules() {
    # Pods leave the cluster under their node's address, and reach each other under their own.
    ensure_rule nat POSTROUTING -s "$1" ! -d "$WDRIP_POD_CIDR" -j MASQUERADE
    ensure_rule filter FORWARD -s "$WDRIP_POD_CIDR" -j ACCEPT
    ensure_rule filter FORWARD -d "$WDRIP_POD_CIDR" -j ACCEPT
}

# Prints the other nodes as lines "IP RANGE HARDWARE-ADDRESS".
peers() {
    local name
    for name in "${!nodes[@]}"; do
        [[ $name != "$WDRIP_NODE_NAME" ]] || continue
        # No subshell: this runs for each of a thousand nodes, every five seconds.
        printf '%s ' "${nodes[$name]}"
        hardware_address "${nodes[$name]% *}"
    done
}

# stale COLUMN WANTED: prints the input lines whose first word does not occur in column COLUMN of WANTED.
stale() {
    awk -v column="$1" 'NR == FNR { wanted[$column]; next } !($1 in wanted)' <(echo "$2") -
}

# Wanted entries are added before stale ones are removed.
connect() {
    local wanted
    wanted=$(peers)
    awk -v d="$DEVICE" 'NF { print "fdb replace " $3 " dev " d " dst " $1 " self permanent" }' <<<"$wanted" |
        bridge -batch -
    awk -v d="$DEVICE" 'NF { print "neighbour replace " $1 " lladdr " $3 " dev " d " nud permanent"
        print "route replace " $2 " via " $1 " dev " d " onlink" }' <<<"$wanted" | ip -batch -
    ip -4 route show dev "$DEVICE" | grep ' via ' | stale 2 "$wanted" |
        awk -v d="$DEVICE" '{ print "route delete " $1 " dev " d }' | ip -batch -
    ip -4 neighbour show dev "$DEVICE" nud permanent | stale 1 "$wanted" |
        awk -v d="$DEVICE" '{ print "neighbour delete " $1 " dev " d }' | ip -batch -
    bridge fdb show dev "$DEVICE" | grep ' dst ' | stale 3 "$wanted" |
        awk -v d="$DEVICE" '{ print "fdb delete " $1 " dev " d }' | bridge -batch -
}

# Configures this machine from `nodes`.
configure() {
    local ip range mtu
    read -r ip range <<<"${nodes[$WDRIP_NODE_NAME]-}"
    [[ -n $range ]] || return 0
    mtu=$(mtu_of "$ip") || { say "no interface has this node's address $ip"; return 0; }
    write_network "$range" "$mtu"
    ensure_device "$ip" "$range" "$mtu" || { say "the VXLAN device cannot be made"; return 0; }
    ensure_rules "$range"
    connect
}

# add_node NAME IP RANGE: fails if nothing changed.
add_node() {
    local entry="${2%%,*} $3"
    [[ $2 =~ ^[0-9.,]+$ && $3 =~ ^[0-9.]+/[0-9]+$ && ${nodes[$1]-} != "$entry" ]] || return 1
    nodes[$1]=$entry
    say "node $1: $entry"
}

remove_node() {
    [[ $1 != "$WDRIP_NODE_NAME" && -n ${nodes[$1]-} ]] || return 1
    unset "nodes[$1]"
    say "node $1 is gone"
}

# columns [PREFIX]: the fields read from a Node. In a watch event they are below `.object`.
columns() {
    echo "NAME:${1-}.metadata.name,IP:${1-}.status.addresses[?(@.type==\"InternalIP\")].address,RANGE:${1-}.spec.podCIDR"
}

# kubectl_nodes COLUMNS OPTION...: replaces the shell, so call it only as the last command of a subshell.
kubectl_nodes() {
    exec kubectl get nodes --no-headers --output "custom-columns=$1" "${@:2}"
}

# Reads all Nodes. A response without this node is ignored.
list() {
    local table name ip range
    table=$(kubectl_nodes "$(columns)" --request-timeout=20s) && grep -q "^$WDRIP_NODE_NAME " <<<"$table" || return 1
    while read -r name ip range; do add_node "$name" "$ip" "$range"; done <<<"$table"
    for name in "${!nodes[@]}"; do grep -q "^$name " <<<"$table" || remove_node "$name"; done
    return 0
}

# Saved to disk, so that the other nodes are known after a reboot before the API server responds.
save_nodes() {
    local name
    for name in "${!nodes[@]}"; do echo "$name ${nodes[$name]}"; done >"$KNOWN.new" && mv -f "$KNOWN.new" "$KNOWN"
}

load_nodes() {
    local name ip range
    [[ -f $KNOWN ]] || return 0
    while read -r name ip range; do add_node "$name" "$ip" "$range"; done <"$KNOWN"
}

# Follows changes until the watch ends. Nodes added between the list and the watch are listed soon after.
follow() {
    local event name ip range code next=$((SECONDS + 5)) events
    exec {events}< <(kubectl_nodes "EVENT:.type,$(columns .object)" --watch-only --output-watch-events)
    local watcher=$!
    while :; do
        code=0
        read -r -t 5 -u "$events" event name ip range || code=$?
        if ((code > 128)); then
            if ((SECONDS >= next)) && list; then
                save_nodes
                next=$((SECONDS + RELIST_SECONDS))
            fi
        elif ((code > 0)); then
            break
        elif [[ $event == DELETED ]]; then
            remove_node "$name" || continue
        else
            add_node "$name" "$ip" "$range" || continue
        fi
        configure
        ((code > 0)) || save_nodes
    done
    exec {events}<&-
    kill "$watcher" 2>/dev/null
}

mkdir -p "${KNOWN%/*}"
load_nodes
configure
# The machine may still be joining.
until [[ -e $KUBECONFIG ]]; do sleep 0.5; done
while :; do
    if list; then
        configure
        save_nodes
        follow
    fi
    sleep 2
done
