#!/bin/bash
# Probes what this machine supports, to configure containerd and the kubelet.

# Lowering a process's OOM score, which pod sandboxes ask for, takes CAP_SYS_RESOURCE (capability 24).
may_lower_oom_score() {
    local effective
    effective=$(awk '/^CapEff:/ { print $2 }' /proc/self/status)
    (((16#$effective >> 24) & 1))
}

# The cgroup version that a kubelet sees: 2 only if nothing else is mounted.
cgroup_version() {
    if [[ $(stat --file-system --format=%T /sys/fs/cgroup) == cgroup2fs ]]; then echo 2; else echo 1; fi
}

# True if systemd can manage the containers' cgroups. Under cgroup v1, a machine that is itself a container may share
# the host's trees with its neighbors; pods then get a cgroup root of their own. Under v2 a container has its own root,
# but a scope must also get its controllers.
can_use_systemd_cgroups() {
    if [[ $(cgroup_version) == 1 ]]; then
        ! systemd-detect-virt --quiet --container
        return
    fi
    # shellcheck disable=SC2016  # the scope's shell expands it
    systemd-run --quiet --scope --property=MemoryAccounting=yes --property=CPUAccounting=yes \
        /bin/sh -c 'grep -qw memory "/sys/fs/cgroup$(cut -d: -f3 /proc/self/cgroup)/cgroup.controllers"' 2>/dev/null
}

# overlay_works_in FOLDER: true if overlayfs can be mounted there. It does not work on top of overlayfs.
overlay_works_in() {
    local probe works=1
    probe=$(mktemp -d "$1/probe.XXXXXX")
    mkdir "$probe"/{lower,upper,work,merged}
    if mount -t overlay overlay -o "lowerdir=$probe/lower,upperdir=$probe/upper,workdir=$probe/work" \
        "$probe/merged" 2>/dev/null; then
        umount "$probe/merged"
        works=0
    fi
    rm -rf "$probe"
    return "$works"
}

has_swap() {
    [[ $(wc -l </proc/swaps) -gt 1 ]]
}
