#!/bin/bash
# Arguments: a TCP port, and the addresses of other nodes that listen on it. Prints "wdrip-peer ADDRESS VERDICT" for each.
#
# It connects to the gateway of the other node's pods. The packets cross the VXLAN device like those of pods, but no pod
# sends or receives them, so neither a NetworkPolicy nor admission affects them. It changes nothing on the machine.
export LC_ALL=C PATH=$PATH:/usr/sbin:/sbin

TRIES=5
port=$1

# knock ADDRESS: prints `answers`, `silent`, or nothing after another error. A refusal has also travelled both ways.
knock() {
    local error code=0
    error=$(timeout 2 bash -c ": </dev/tcp/$1/$port" 2>&1) || code=$?
    if ((code == 0)) || [[ $error == *refused* ]]; then
        echo answers
    elif ((code == 124)); then
        echo silent
    fi
}

# judge ADDRESS: `blocked` only if the node's own address answers before and after every try, so that it was never down.
judge() {
    local base try
    base=$(ip -4 route show dev wdrip0 | awk -F '[ /]' -v peer="$1" '$3 == "via" && $4 == peer { print $1 }')
    # An old Node may have the same address, and nothing answers in its range.
    [[ $base != *$'\n'* ]] || base=''
    for ((try = 0; ; try++)); do
        [[ -n $base && $(knock "$1") == answers ]] || break
        ((try < TRIES)) || { echo blocked; return; }
        case $(knock "${base%.*}.$((${base##*.} + 1))") in
            answers) echo reached; return ;;
            '') break ;;
        esac
    done
    echo unknown
}

for peer in "${@:2}"; do
    echo "wdrip-peer $peer $(judge "$peer")" &
done
wait
