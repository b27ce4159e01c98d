#!/bin/bash
# ctr does not read containerd's configuration: by itself it uses overlayfs.

# Lets ctr use the configured snapshotter, and exports $import_flag for `ctr images import`.
use_snapshotter() {
    grep -qs 'snapshotter = "native"' /etc/containerd/config.toml || return 0
    export CONTAINERD_SNAPSHOTTER=native
    # containerd 2 imports through its transfer service, which does not unpack for this snapshotter.
    [[ $(containerd --version) != *" v2."* ]] || export import_flag=--local
}
