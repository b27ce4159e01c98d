#!/bin/bash
# Fetches the software package, verifies it, installs it, starts containerd and imports the images.
store=/var/lib/wdrip/package
archive=$store/$WDRIP_SHA256.tar.gz
files=$store/$WDRIP_SHA256
# A second name for that image, whose file is deleted as soon as it is imported.
proxy=$files/kube-proxy.tar

# install_files DIRECTORY TARGET: replaces the files without overwriting binaries that are running.
install_files() {
    local file
    [[ -d $files/$1 ]] || return 0
    mkdir -p "$2"
    for file in "$files/$1"/*; do
        cp --link --remove-destination "$file" "$2/" 2>/dev/null || cp --remove-destination "$file" "$2/"
    done
    say "$1: $(find "$files/$1" -mindepth 1 -maxdepth 1 | wc -l) files are in $2"
}

# extract_package OPTION...: a worker node's archive is not compressed. For the others, Perl's zlib needs a third less
# time than gzip, but not every image has it.
extract_package() {
    if [[ $(head -c2 "$archive") == $'\x1f\x8b' ]] && perl -MCompress::Raw::Zlib -e1 2>/dev/null; then
        perl -MCompress::Raw::Zlib -e '$z = Compress::Raw::Zlib::Inflate->new(WindowBits => WANT_GZIP, Bufsize => 1 << 20);
            while (read STDIN, $in, 1 << 16) { $status = $z->inflate($in, $out); print $out }
            exit($status != Z_STREAM_END)' <"$archive" | tar --extract --file - "$@"
    else
        tar --extract --file "$archive" "$@"
    fi
}

# Prints each image's file as soon as it is unpacked. In a package, the binaries come before the images.
unpack_package() {
    local left_out=() name before=''
    [[ -n $WDRIP_CONTROL_PLANE ]] ||
        left_out=(--exclude=images/kube-{apiserver,controller-manager,scheduler}.tar --exclude=bin/etcd{,ctl,utl})
    rm -rf "$files"
    mkdir -p "$files"
    # tar names a file when it begins to write it.
    {
        extract_package --verbose --directory "$files" --no-same-owner ${left_out[@]+"${left_out[@]}"}
        echo
    } | while read -r name; do
        [[ $before != images/kube-proxy.tar ]] || ln "$files/$before" "$proxy"
        [[ $before != images/*.tar ]] || echo "$files/$before"
        before=$name
    done
    rm -f "$archive"
}

# Writes the machine-specific kubelet settings; cluster-wide ones come from kubeadm. They go into a drop-in folder if
# the kubelet supports that, or else into flags, which newer versions deprecate.
write_kubelet_settings() {
    local driver=$1 version=$2 root='' flags settings
    flags=(--cgroup-driver="$driver")
    settings=("cgroupDriver: $driver")
    if [[ $driver == cgroupfs ]]; then
        # The kubelet's QoS cleanup kills every unknown process below its cgroup root.
        root=/wdrip-$(cut -c1-12 /etc/machine-id)
        flags+=(--cgroup-root="$root")
        settings+=("cgroupRoot: $root")
        if [[ -z $WDRIP_RESERVE_RESOURCES ]]; then
            flags+=(--enforce-node-allocatable=none)
            settings+=("enforceNodeAllocatable: [none]")
        fi
    fi
    echo "$root" | write_file /etc/wdrip/cgroup-root 644 >/dev/null
    say "control groups: version $version, driver $driver, pods below ${root:-/}"
    # Since 1.35 a kubelet rejects version 1 unless it is allowed.
    [[ $version == 2 ]] || settings+=("failCgroupV1: false")
    if has_swap; then
        # Turning swap off is the machine owner's decision (and on shared hosts not the machine's own).
        say "note: this machine swaps; the kubelet runs anyway, memory limits are less exact"
        flags+=(--fail-swap-on=false)
        settings+=("failSwapOn: false")
    fi
    if kubelet --help | grep -e '--config-dir ' >/dev/null; then
        flags=(--config-dir=/etc/wdrip/kubelet.d)
        printf '%s\n' "apiVersion: kubelet.config.k8s.io/v1beta1" "kind: KubeletConfiguration" \
            ${settings[@]+"${settings[@]}"} |
            write_file /etc/wdrip/kubelet.d/machine.conf 644 >/dev/null
    fi
    echo "KUBELET_EXTRA_ARGS=${flags[*]}" | write_file /etc/wdrip/kubelet.env 644 >/dev/null
}

# The sandbox image in the package, as the cluster's repository names it.
sandbox_image() {
    local name
    name=$(tar --extract --to-stdout --file "$(echo "$files"/images/pause*.tar)" manifest.json |
        grep -o 'wdrip\.local/pause:[^"]*')
    echo "$WDRIP_IMAGE_REPOSITORY/${name#wdrip.local/}"
}

write_containerd_config() {
    local restrict_oom=false systemd_groups=false
    local format=2 cri='plugins."io.containerd.grpc.v1.cri"' plugins='bin_dir = "/opt/cni/bin"'
    local sandbox=$cri.sandbox_image snapshots=$cri.containerd.snapshotter registry=$cri.registry
    [[ $1 == cgroupfs ]] || systemd_groups=true
    may_lower_oom_score || {
        restrict_oom=true
        say "note: no CAP_SYS_RESOURCE; containers keep the OOM scores that are allowed" >&2
    }
    # containerd 2 has moved these settings.
    if [[ $(containerd --version | cut -d' ' -f3) == v2.* ]]; then
        format=3 cri='plugins."io.containerd.cri.v1.runtime"' plugins='bin_dirs = ["/opt/cni/bin"]'
        snapshots='plugins."io.containerd.cri.v1.images".snapshotter'
        sandbox='plugins."io.containerd.cri.v1.images".pinned_images.sandbox'
        registry='plugins."io.containerd.cri.v1.images".registry'
    fi
    write_file /etc/containerd/config.toml 644 <<TOML
version = $format
$sandbox = "$(sandbox_image)"
$snapshots = "$snapshotter"
$registry.config_path = "/etc/containerd/certs.d"
$cri.restrict_oom_score_adj = $restrict_oom
$cri.cni.$plugins
$cri.cni.conf_dir = "/etc/cni/net.d"
$cri.containerd.runtimes.runc.runtime_type = "io.containerd.runc.v2"
$cri.containerd.runtimes.runc.options.SystemdCgroup = $systemd_groups
TOML
}

# Sets $snapshotter. Runs before anything large is written, because the probe's unmount syncs the disk.
choose_snapshotter() {
    snapshotter=overlayfs
    mkdir -p /var/lib/containerd
    overlay_works_in /var/lib/containerd || {
        snapshotter=native
        say "note: no overlay file system on /var/lib/containerd; images are copied, which is slower"
    }
}

# Prints "changed" for each file that is new or different.
write_units() {
    write_file /usr/local/lib/wdrip/prepare-host 755 <<<"$WDRIP_PREPARE_HOST"
    write_file /usr/local/lib/wdrip/set-resolv-conf 755 <<<"$WDRIP_SET_RESOLV_CONF"
    write_file /etc/systemd/system/containerd.service 644 <<<"$WDRIP_CONTAINERD_UNIT"
    write_file /etc/systemd/system/kubelet.service 644 <<<"$WDRIP_KUBELET_UNIT"
    write_file /etc/systemd/system/etcd.service 644 <<<"$WDRIP_ETCD_UNIT"
    protect_services
    if may_lower_oom_score; then
        # Raising this limit takes the same capability; without it systemd would refuse to start the unit.
        write_file /etc/systemd/system/containerd.service.d/limits.conf 644 <<<"$WDRIP_CONTAINERD_LIMITS"
    fi
    # A systemd before 227 neither limits the number of tasks nor knows the setting.
    if [[ -n $(systemctl show --property=TasksMax containerd) ]]; then
        write_file /etc/systemd/system/containerd.service.d/tasks.conf 644 <<<"$WDRIP_CONTAINERD_TASKS"
    fi
}

start_containerd() {
    local driver=cgroupfs changed
    /usr/local/lib/wdrip/prepare-host
    can_use_systemd_cgroups && driver=systemd
    write_kubelet_settings "$driver" "$(cgroup_version)"
    changed=$(write_containerd_config "$driver")
    systemctl enable --quiet containerd kubelet
    # After a power cut, containerd may have started from a partial binary.
    if [[ -n $changed ]] || after_power_cut; then systemctl stop containerd; fi
    systemctl start --no-block containerd
    wait_until 60 "containerd" ctr version || fail_with_unit containerd "containerd does not answer"
}

install_binaries() {
    install_files bin /usr/local/bin
    install_files cni /opt/cni/bin
    write_units >/dev/null
    systemctl daemon-reload
    start_containerd
}

# Installs what unpack_package prints, in parallel with it: unpacking uses only one core.
install_unpacked() {
    local image='' unpacked=''
    until [[ $image == */pause*.tar ]]; do
        read -r image || fail 1 "the package was not unpacked up to its sandbox image"
        unpacked+=$image$'\n'
    done
    install_binaries </dev/null
    use_snapshotter
    # A machine that has joined has had its images since then, and its pods use them.
    if [[ -e /var/lib/kubelet/config.yaml ]]; then begin_import; else begin_import wdrip.local/; fi
    # This line is the launcher's milestone, which tells wdrip that the binaries are installed.
    sync_changes && say "importing the container images" &
    # shellcheck disable=SC2016  # the shells that xargs starts expand it
    { printf %s "$unpacked" && cat; } |
        xargs --max-procs=2 --max-args=1 /bin/sh -ec 'ctr --namespace k8s.io images import $import_flag "$0"; rm "$0"'
    wait $!
}

pin_images() {
    # The kubelet removes unused images when the disk fills up, and no registry has these. The CoreDNS image is unused
    # on most machines, until its pod has to move there.
    # shellcheck disable=SC2016  # the shells that xargs starts expand it
    ctr --namespace k8s.io images list --quiet | sed -n 's|^wdrip\.local/||p' |
        repository=$WDRIP_IMAGE_REPOSITORY xargs --max-procs=4 --replace /bin/sh -ec '
            ctr --namespace k8s.io images label "wdrip.local/{}" io.cri-containerd.pinned=pinned >/dev/null
            ctr --namespace k8s.io images tag --force "wdrip.local/{}" "$repository/{}"'
}

require_image "$WDRIP_VERSION"
choose_snapshotter
fetch_archive "$archive" "$WDRIP_SHA256" "Kubernetes $WDRIP_VERSION"
unpack_package | install_unpacked
finish_import &
pin_images
wait $!
command -v iptables >/dev/null || install_iptables "$proxy"
rm -f "$proxy"
etcd=${WDRIP_CONTROL_PLANE:+, etcd $(etcd --version | sed -n 's/^etcd Version: //p')}
say "installed: $(kubelet --version), containerd $(containerd --version | cut -d' ' -f3)$etcd"
