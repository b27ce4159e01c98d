#!/bin/bash
# A service that reconciles this node's pod network with the cluster's Nodes: the CNI configuration from the Node's
# podCIDR, a VXLAN device, and a route to every other node. Nodes need no coordination, because a node's VXLAN hardware
# address is derived from its IP address. Environment: WDRIP_NODE_NAME, WDRIP_POD_CIDR, and WDRIP_METADATA, the address
# of the metadata service if pods must not reach it.
#
# The main loop compares the machine with the Nodes that it knows, and changes only what differs. Whatever can block
# (the API server, the lock of iptables, a write to disk) has a process of its own. There are no here-documents,
# because they fail on a full disk.
set -uo pipefail
export LC_ALL=C HOME=/root KUBECONFIG=/etc/kubernetes/kubelet.conf

DEVICE=wdrip0
BRIDGE=cni0
VXLAN_ID=1
PORT=4789          # VXLAN's own (RFC 7348)
OVERHEAD=50        # bytes of IPv4, UDP, VXLAN and Ethernet headers around each packet
REPAIR_SECONDS=5
RELIST_SECONDS=600 # a watch should miss nothing; this is for when it did
KNOWN=/var/lib/wdrip/pod-network.nodes
CNI_FILE=/etc/cni/net.d/10-wdrip.conflist
CNI_RESULTS=/var/lib/cni/results # where containerd records the interfaces of each pod

# Node name -> "IP RANGE".
declare -A nodes=()
# Name of a background task -> its latest process.
declare -A tasks=()
# `nodes` as lines "NAME IP RANGE".
table=''
# 1 once the API server has listed the Nodes. Until then no peer is removed, because the cache may be incomplete.
listed=0
# The interface with this node's address.
uplink=''
# The CNI configuration that was last found to be usable, after the range and the MTU for which it was checked.
accepted=''

say() {
    echo "$*"
}

# has_passed SECONDS SINCE: also true if the clock was set back.
has_passed() {
    ((SECONDS - $2 >= $1 || SECONDS < $2))
}

# in_background TASK COMMAND...: does nothing while the task's previous command is still running.
in_background() {
    local parent=''
    # The number of a process that has ended may belong to another one by now.
    { read -r _ _ _ parent _ <"/proc/${tasks[$1]-0}/stat"; } 2>/dev/null
    [[ $parent != "$$" ]] || return 0
    "${@:2}" &
    tasks[$1]=$!
    disown
}

# fix PROBLEM COMMAND...: runs the command, and logs both.
fix() {
    if "${@:2}"; then say "$1; ran: ${*:2}"; else say "$1; FAILED: ${*:2}"; fi
}

# read_file PATH: sets `content`, which is empty if the file is missing.
read_file() {
    content=''
    { IFS= read -r -d '' content <"$1"; } 2>/dev/null
}

# save_file PATH CONTENT [MESSAGE]: after a power cut, the file has either its old or its new content.
save_file() {
    mkdir -p "${1%/*}" && printf %s "$2" | dd of="$1.new" conv=fsync status=none && mv -f "$1.new" "$1" &&
        { [[ -z ${3-} ]] || say "$3"; }
}

# enable_setting PATH: sets a sysctl below /proc/sys/net to 1, if it exists.
enable_setting() {
    local value
    { read -r value <"/proc/sys/net/$1"; } 2>/dev/null || return 0
    [[ $value != 0 ]] || { echo 1 >"/proc/sys/net/$1" && say "net.${1//\//.} was 0; set it to 1"; }
}

# Hardened images turn these off at each `sysctl --system`. rp_filter may have any value: the routes are symmetric.
repair_settings() {
    local interface
    # A change of this one overwrites `forwarding` of every interface, which can also be turned off on its own.
    enable_setting ipv4/ip_forward
    for interface in $uplink $DEVICE $BRIDGE; do enable_setting "ipv4/conf/$interface/forwarding"; done
    # Without it, the reply of a Service's pod to a pod on the same node is not translated back.
    enable_setting bridge/bridge-nf-call-iptables
    # Tells the pods when their gateway gets another hardware address.
    enable_setting "ipv4/conf/$BRIDGE/arp_notify"
}

# shellcheck disable=SC2016  # awk
AWK_LIBRARY='
function hardware_address(ip,  n) {
    split(ip, n, ".")
    return sprintf("02:77:%02x:%02x:%02x:%02x", n[1], n[2], n[3], n[4])
}
function after(word,  i) {
    for (i = 1; i < NF; i++) if ($i == word) return $(i + 1)
    return ""
}'

# plan_links IP RANGE GATEWAY: prints "UPLINK MTU", then a line "PROBLEM|COMMAND" for each difference of the VXLAN
# device, the bridge and its ports. Prints nothing if no interface has the address.
plan_links() {
    { ip -o -d link show && ip -o -4 address show; } | awk -v ip="$1" -v prefix="${2#*/}" -v gateway="$3" \
        -v device="$DEVICE" -v bridge="$BRIDGE" -v id="$VXLAN_ID" -v port="$PORT" -v overhead="$OVERHEAD" \
        -v results="$CNI_RESULTS" "$AWK_LIBRARY"'
    function plan(name, problem, command) { print name " " problem "|" command }
    function set(name, problem, setting) { plan(name, problem, "ip link set " name " " setting) }
    function set_mtu(name, value) { if (mtu[name] != value) set(name, "had the MTU " mtu[name], "mtu " value) }
    function set_up(name) { if (!up[name]) set(name, "was down", "up") }
    function set_address(name, wanted,  found, count, i) {
        count = split(addresses[name], found, " ")
        if (count == 1 && found[1] == wanted) return
        for (i = 1; i <= count; i++) if (found[i] != wanted)
            plan(name, "had another address", "ip address delete " found[i] " dev " name)
        plan(name, "needed its address", "ip address replace " wanted " brd + dev " name)
    }
    function plan_device(  mac, exists) {
        mac = hardware_address(ip)
        exists = device in mtu
        if (exists && !is_ours) plan(device, "had other VXLAN settings", "ip link delete " device)
        if (!is_ours) {
            plan(device, "was missing", "ip link add " device " address " mac " mtu " size " up type vxlan id " id \
                " local " ip " dstport " port " nolearning")
            addresses[device] = ""
        } else {
            if (master[device] != "") set(device, "was attached to " master[device], "nomaster")
            if (ether[device] != mac) set(device, "had the hardware address " ether[device], "address " mac)
            set_mtu(device, size)
            set_up(device)
        }
        # The gateway of the pods, so that other nodes can route replies to what this node itself sends to their pods.
        set_address(device, gateway "/32")
    }
    function plan_bridge(  name, exists, smallest, detached) {
        exists = bridge in mtu
        smallest = size
        for (name in hairpin) {
            detached = master[name] == ""
            if (!detached && master[name] != bridge) continue
            if (!detached && mtu[name] < smallest) smallest = mtu[name]
            if (!detached && up[name] && hairpin[name]) continue
            # A port that is not recorded belongs to another program, or its pod is being created.
            if (system("grep -qsw " name " " results "/wdrip-*")) continue
            if (!exists) {
                plan(bridge, "was missing", "ip link add " bridge " address " hardware_address(gateway) " type bridge")
                plan(bridge, "must announce its address", "enable_setting ipv4/conf/" bridge "/arp_notify")
                exists = 1
            }
            if (detached) set(name, "was detached", "master " bridge)
            if (detached || !hairpin[name]) plan(name, "had no hairpin mode", "bridge link set dev " name " hairpin on")
            set_up(name)
        }
        # The CNI plugin creates the bridge for the first pod.
        if (!exists) return
        # The plugin rejects a bridge with another address, such as that of an earlier range of this Node.
        set_address(bridge, gateway "/" prefix)
        # Pods keep the MTU with which they started.
        if (bridge in mtu) set_mtu(bridge, smallest)
        set_up(bridge)
    }
    $3 == "inet" {
        if ($2 == device || $2 == bridge) addresses[$2] = addresses[$2] " " $4
        else if (uplink == "" && index($4 "/", ip "/") == 1) uplink = $2
        next
    }
    {
        name = $2
        sub(/[@:].*/, "", name)
        up[name] = $3 ~ /[<,]UP[,>]/
        mtu[name] = after("mtu") + 0
        ether[name] = after("link/ether")
        master[name] = after("master")
        if (name == device) is_ours = index($0, " vxlan id " id " local " ip " ") && after("dstport") == port
        if (name ~ /^veth[0-9a-f]+$/) hairpin[name] = after("hairpin") != "off"
    }
    END {
        if (!(uplink in mtu)) exit
        size = mtu[uplink] - overhead
        print uplink, size
        plan_device()
        plan_bridge()
    }'
}

# repair_peers IP RANGE GATEWAY: the routes, neighbour entries and forwarding entries of the other nodes, and the route
# to this node's pods.
repair_peers() {
    local has_bridge=0
    [[ ! -d /proc/sys/net/ipv4/conf/$BRIDGE ]] || has_bridge=1
    {
        printf '%s= route\n' "$table"
        ip -4 route show
        echo '= neighbour'
        ip -4 neighbour show dev "$DEVICE" nud permanent
        echo '= fdb'
        bridge fdb show dev "$DEVICE"
    } | awk -v ip="$1" -v range="$2" -v gateway="$3" -v dev=" dev $DEVICE" -v bridge="$BRIDGE" \
        -v has_bridge="$has_bridge" -v listed="$listed" "$AWK_LIBRARY"'
    function want(kind, key, shown, arguments) {
        wanted[kind, key] = key " " shown
        command[kind, key] = kind " replace " key " " arguments
    }
    function run(kind, problem, commands,  program, entry, first, count, outcome) {
        program = (kind == "fdb" ? "bridge" : "ip") " -force -batch -"
        for (entry in commands) if (index(entry, kind SUBSEP) == 1) {
            print commands[entry] | program
            if (!count++) first = commands[entry]
        }
        if (!count) return
        outcome = close(program) ? "FAILED" : "ran"
        print kind " entries " problem ": " count "; " outcome ": " first (count > 1 ? ", ..." : "")
    }
    $1 == "=" { kind = $2; next }
    kind == "" {
        # This is the node itself, or an old Node whose address or range it has now.
        if ($2 == ip || $3 == range) next
        mac = hardware_address($2)
        want("fdb", mac, "dst " $2 " self permanent", substr(dev, 2) " dst " $2 " self permanent")
        want("neighbour", $2, "lladdr " mac " PERMANENT", "lladdr " mac dev " nud permanent")
        want("route", $3, "via " $2 dev " onlink", "via " $2 dev " onlink")
        next
    }
    kind == "route" && $1 == range && $3 == bridge { has_own_route = 1 }
    kind == "route" && !index($0, dev " ") || kind != "neighbour" && $2 != "via" && $2 != "dst" { next }
    {
        $1 = $1
        if (!((kind, $1) in wanted)) stale[kind, $1] = kind " delete " $1 dev
        else if (wanted[kind, $1] == $0) delete command[kind, $1]
    }
    END {
        if (has_bridge && !has_own_route) want("route", range, "", "dev " bridge " proto kernel src " gateway)
        split("fdb neighbour route", kinds, " ")
        for (i = 1; i <= 3; i++) run(kinds[i], "missing or wrong", command)
        if (listed) for (i = 3; i >= 1; i--) run(kinds[i], "of no Node", stale)
    }'
}

# repair_rule TABLE CHAIN RULE...: a rule is appended, so that those of NetworkPolicies and Services come first.
repair_rule() {
    local rule=(-m comment --comment wdrip-pod-network) code=0
    iptables -w -t "$1" -C "${@:2}" "${rule[@]}" 2>/dev/null || code=$?
    # Above 2, the check itself failed or was killed, and the rule may exist.
    ((code <= 2)) || say "a rule of $2 could not be checked: iptables exited with $code"
    ((code == 0 || code > 2)) || fix "a rule of $2 was missing" iptables -w -t "$1" -A "${@:2}" "${rule[@]}"
}

# Keeps pods from the metadata service. The filter table cannot, because NetworkPolicies accept packets at its top. The
# routing rule rejects a request at once. The other rule drops what a Service forwards there, and everything while the
# routing rule is missing: systemd-networkd removes rules that are not its own.
block_metadata() {
    [[ $(ip rule show) == *"to $WDRIP_METADATA "* ]] ||
        fix "the routing rule was missing" ip rule add pref 10 from "$WDRIP_POD_CIDR" to "$WDRIP_METADATA" prohibit
    repair_rule mangle POSTROUTING -d "$WDRIP_METADATA" -m addrtype ! --src-type LOCAL -j DROP
}

# repair_rules RANGE
repair_rules() {
    [[ -d /proc/sys/net/bridge ]] || modprobe --quiet br_netfilter 2>/dev/null
    # First, because no request of a pod is answered without the next rule.
    [[ -z ${WDRIP_METADATA-} ]] || block_metadata
    # Pods leave the cluster under their node's address, and reach each other under their own.
    repair_rule nat POSTROUTING -s "$1" ! -d "$WDRIP_POD_CIDR" -j MASQUERADE
    repair_rule filter FORWARD -s "$WDRIP_POD_CIDR" -j ACCEPT
    repair_rule filter FORWARD -d "$WDRIP_POD_CIDR" -j ACCEPT
}

# is_usable CONFIGURATION RANGE MTU: true for valid JSON with all of wdrip's settings. It may have more, in any order:
# a service mesh, for example, adds its own plugin to the file.
is_usable() {
    local text=${1//[[:space:]]/} setting shape
    for setting in '"name":"wdrip"' '"type":"bridge"' "\"bridge\":\"$BRIDGE\"" '"isGateway":true' '"hairpinMode":true' \
        "\"mtu\":$3" '"type":"host-local"' "\"subnet\":\"$2\"" '"dst":"0.0.0.0/0"' '"type":"portmap"'; do
        [[ $text == *"$setting"[,\}]* ]] || return 1
    done
    # Replaces each value with 0, from the inside out.
    shape=$(echo "$text" | sed -E 's/"([^"\]|\\.)*"|true|false|null|-?[0-9][0-9.eE+-]*/0/g
        :next
        s/\[(0(,0)*)?\]|\{(0:0(,0:0)*)?\}/0/g
        t next')
    [[ $shape == 0 ]]
}

# repair_configuration RANGE MTU
repair_configuration() {
    local content
    read_file "$CNI_FILE"
    if [[ "$1 $2 $content" == "$accepted" ]] || is_usable "$content" "$1" "$2"; then
        accepted="$1 $2 $content"
        return 0
    fi
    printf -v content '{
  "cniVersion": "0.3.1",
  "name": "wdrip",
  "plugins": [
    {
      "type": "bridge", "bridge": "%s", "isGateway": true, "hairpinMode": true, "mtu": %s,
      "ipam": {"type": "host-local", "ranges": [[{"subnet": "%s"}]], "routes": [{"dst": "0.0.0.0/0"}]}
    },
    {"type": "portmap", "capabilities": {"portMappings": true}}
  ]
}\n' "$BRIDGE" "$2" "$1"
    in_background configuration save_file "$CNI_FILE" "$content" \
        "$CNI_FILE was missing or wrong; pods of this node get addresses from $1, packets up to $2 bytes"
}

# Configures this machine from `nodes`.
repair() {
    local own=${nodes[$WDRIP_NODE_NAME]-} ip range base gateway plan mtu problem command content
    [[ -n $own ]] || return 0
    # With this cache, the other nodes are known after a reboot before the API server responds.
    read_file "$KNOWN"
    [[ $content == "$table" ]] || in_background cache save_file "$KNOWN" "$table"
    ip=${own% *} range=${own#* }
    base=${range%/*}
    gateway=${base%.*}.$((${base##*.} + 1))
    in_background rules repair_rules "$range"
    plan=$(plan_links "$ip" "$range" "$gateway")
    [[ -n $plan ]] || { say "no interface has this node's address $ip"; return 0; }
    uplink=${plan%% *} mtu=${plan%%$'\n'*}
    # shellcheck disable=SC2086  # a command and its arguments
    [[ $plan != *$'\n'* ]] || echo "${plan#*$'\n'}" | while IFS='|' read -r problem command; do
        fix "$problem" $command
    done
    # After the links, because the kernel drops the entries of a link that goes down or gets another hardware address.
    repair_peers "$ip" "$range" "$gateway"
    repair_configuration "$range" "${mtu#* }"
}

# add_node NAME IP RANGE: fails if nothing changed.
add_node() {
    local entry="${2%%,*} $3" address='[0-9]+(\.[0-9]+){3}'
    [[ $entry =~ ^$address\ $address/[0-9]+$ && ${nodes[$1]-} != "$entry" ]] || return 1
    nodes[$1]=$entry
}

# remove_node NAME: fails if nothing changed.
remove_node() {
    [[ -n $1 && $1 != "$WDRIP_NODE_NAME" && -n ${nodes[$1]-} ]] || return 1
    unset "nodes[$1]"
}

print_nodes() {
    local name
    for name in "${!nodes[@]}"; do echo "$name ${nodes[$name]}"; done
}

# next_event DESCRIPTOR: waits a second for a line, and sets `event`, `name`, `ip` and `range`. Returns 1 at the end of
# the input, and more than 128 after the timeout. A read that times out can lose what it has read, so only the first
# letter is read that way, and `event` lacks it.
next_event() {
    read -r -t 1 -n 1 -u "$1" _ || return
    read -r -u "$1" event name ip range
}

# columns [PREFIX]: the fields read from a Node. In a watch event they are below `.object`.
columns() {
    echo "NAME:${1-}.metadata.name,IP:${1-}.status.addresses[?(@.type==\"InternalIP\")].address,RANGE:${1-}.spec.podCIDR"
}

# kubectl_nodes COLUMNS OPTION...: replaces the shell, so call it only as the last command of a subshell.
kubectl_nodes() {
    exec kubectl get nodes --no-headers --output "custom-columns=$1" "${@:2}"
}

# Reads all Nodes, and prints an event for each difference. A response without this node is ignored.
list() {
    local response name ip range
    local -A seen=()
    response=$(kubectl_nodes "$(columns)" --request-timeout=20s) || return 1
    [[ $'\n'$response == *$'\n'"$WDRIP_NODE_NAME "* ]] || return 1
    while read -r name ip range; do
        seen[$name]=1
        add_node "$name" "$ip" "$range" && echo "MODIFIED $name ${nodes[$name]}"
    done < <(echo "$response")
    [[ -n ${seen[$WDRIP_NODE_NAME]-} ]] || return 1
    for name in "${!nodes[@]}"; do
        [[ -z ${seen[$name]-} ]] && remove_node "$name" && echo "DELETED $name"
    done
    echo SYNCED
}

# Prints the events that change a Node's address or range, until the watch ends. Nodes added between the list and the
# watch are listed soon after. Every Node lists all Nodes, so the waits are random, and longer in a large cluster.
follow() {
    local event name ip range code events since=$SECONDS retry=5
    local interval=$((5 + RANDOM % (1 + ${#nodes[@]} / 50)))
    # A new Node may get its range between the two, and is not Ready without it.
    [[ -n ${nodes[$WDRIP_NODE_NAME]-} ]] || interval=1
    exec {events}< <(kubectl_nodes "EVENT:.type,$(columns .object)" --watch-only --output-watch-events)
    local watcher=$!
    while :; do
        code=0
        next_event "$events" || code=$?
        ((code == 0 || code > 128)) || break
        if ((code == 0)) && [[ $event == *LETED ]]; then
            remove_node "$name" && echo "DELETED $name"
        elif ((code == 0)); then
            add_node "$name" "$ip" "$range" && echo "MODIFIED $name ${nodes[$name]}"
        fi
        if has_passed "$interval" "$since"; then
            if list; then
                interval=$((RELIST_SECONDS + RANDOM % RELIST_SECONDS)) retry=5
            else
                interval=$((retry + RANDOM % retry))
                retry=$((retry * 2 < RELIST_SECONDS ? retry * 2 : RELIST_SECONDS))
            fi
            since=$SECONDS
        fi
    done
    exec {events}<&-
    kill "$watcher" 2>/dev/null
}

# The only process that talks to the API server. It has its own copy of `nodes`.
watch_nodes() {
    local pause=2
    # The machine may still be joining.
    until [[ -e $KUBECONFIG ]]; do sleep 0.5; done
    while :; do
        # Without a watch, new Nodes get no routes, so only a large cluster backs off.
        if list; then
            pause=2
            follow
        elif ((pause < ${#nodes[@]} / 100)); then
            pause=$((pause * 2))
        fi
        sleep $((pause + RANDOM % (1 + ${#nodes[@]} / 100)))
    done
}

main() {
    local event name ip range code changes changed=1 repaired=$SECONDS
    [[ ! -f $KNOWN ]] || while read -r name ip range; do add_node "$name" "$ip" "$range"; done <"$KNOWN"
    exec {changes}< <(watch_nodes)
    while :; do
        # This starts no process, so it can run every second.
        repair_settings
        # Changes that arrive together are applied together.
        if has_passed "$REPAIR_SECONDS" "$repaired" || { ((changed)) && ! read -r -t 0 -u "$changes"; }; then
            ((!changed)) || table=$(print_nodes | sort)$'\n'
            repair
            changed=0 repaired=$SECONDS
        fi
        code=0
        next_event "$changes" || code=$?
        ((code <= 128)) || continue
        ((code == 0)) || { say "the process that watches the Nodes has ended"; exit 1; }
        changed=1
        case $event in
            *NCED) listed=1 ;;
            *LETED) remove_node "$name" && say "node $name is gone" ;;
            *) add_node "$name" "$ip" "$range" && say "node $name: $ip $range" ;;
        esac
    done
}

main
