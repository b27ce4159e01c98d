#!/bin/bash
# The network namespace of a sandbox. It has only a loopback device, so what runs in it reaches neither the cluster nor
# the cloud, and nothing reaches it.
SANDBOX=/var/lib/wdrip/sandbox
NETWORK=wdrip-sandbox
# The prefix that runs a command in this namespace. CentOS 7's systemd has no setting for that.
ENTER="/usr/bin/nsenter --net=/run/netns/$NETWORK"

create_network() {
    [[ -e /run/netns/$NETWORK ]] || ip netns add "$NETWORK"
    $ENTER ip link set lo up
}

# use_package SHA256: puts the binaries that install-sandbox took from that package first in PATH.
use_package() {
    PATH=$SANDBOX/$1/bin:$PATH
}
