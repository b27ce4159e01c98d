#!/bin/bash
# Prepares the kernel for containers, before containerd and the kubelet start. Failures are not fatal: a built-in
# module, for example, has no file to load.
set -uo pipefail

for module in overlay br_netfilter nf_conntrack ip_vs ip_vs_rr ip_vs_wrr ip_vs_sh; do
    modprobe --quiet "$module" 2>/dev/null || true
done

# A machine that is itself a container may see its control groups read-only; runc must make groups in them.
while read -r _ point type options _; do
    case $type:$options in
        cgroup:ro,* | cgroup2:ro,* | tmpfs:ro,*)
            [[ $point == /sys/fs/cgroup* ]] || continue
            mount -o remount,rw "$point" && echo "control groups at $point: remounted read-write"
            ;;
    esac
done < <(sort -k2,2 /proc/mounts)

# make_root TREE: creates the pods' cgroup root, if install-package chose a separate one for this machine.
make_root() {
    local file controller
    mkdir -p "$1$root" || return
    for file in cpuset.cpus cpuset.mems; do
        # Version 1: empty in a new group, and no process can join while it is.
        [[ ! -e $1/cgroup.clone_children || ! -e $1$root/$file || -n $(<"$1$root/$file") ]] ||
            cat "$1/$file" >"$1$root/$file"
    done
    [[ ! -e $1/cgroup.subtree_control ]] || for controller in $(<"$1/cgroup.controllers"); do
        echo "+$controller" >"$1/cgroup.subtree_control" || true
    done
}

root=$(cat /etc/wdrip/cgroup-root 2>/dev/null)
if [[ -n $root ]]; then
    while read -r _ tree type _; do
        [[ $type != cgroup && $type != cgroup2 ]] || make_root "$tree" ||
            echo "control groups at $tree: $root could not be made"
    done </proc/mounts
fi

# One at a time, so that a setting that this kernel lacks does not block the others.
for setting in net.ipv4.ip_forward net.bridge.bridge-nf-call-iptables net.bridge.bridge-nf-call-ip6tables; do
    file=/proc/sys/${setting//.//}
    if [[ ! -e $file ]]; then
        echo "$setting: this kernel has no such setting"
    elif [[ $(<"$file") != 1 ]]; then
        echo 1 >"$file" || echo "$setting: could not be set"
    fi
done
exit 0
