#!/bin/bash
# Prints the end of one log as a line of gzip in base64, at most WDRIP_BYTES long: Cloud Assistant returns little.
# It runs without the launcher and writes nothing, so it also works on a full disk and without systemd.
set +e
trap - ERR

# show COMMAND...: prints the command and its output, with a timeout: on an unhealthy machine, it may hang.
show() {
    echo "--- $*"
    timeout 5 "$@" 2>&1 || echo "(exit code $?)"
}

read_system() {
    show date -u
    show uname -a
    show uptime
    show free -m
    show df -h / /var/lib/containerd /var/lib/etcd
    show df -i /
    show ip -brief address
    show ip route
    show systemctl --failed --no-pager
    show ctr --namespace k8s.io tasks list
    # Without arguments, which may hold secrets.
    show ps -eo pid,stat,pcpu,rss,etime,comm --sort=-rss | head -30
    show dmesg | tail -200
}

read_unit() {
    show journalctl --unit="$WDRIP_NAME" --no-pager --lines=2000 --output=short-iso --utc
    show systemctl show --property=ActiveState,SubState,NRestarts,ActiveEnterTimestamp "$WDRIP_NAME"
}

# print_newest COUNT LINES FIND-ARGUMENTS...: the ends of the newest files, the newest last.
print_newest() {
    local count=$1 lines=$2 file
    shift 2
    find "$@" -printf '%T@ %p\n' 2>/dev/null | sort -n | tail -n "$count" | cut -d' ' -f2- |
        while IFS= read -r file; do
            show tail -n "$lines" "$file"
        done
}

# The log of the previous container says why a pod restarts.
read_pod() {
    print_newest 2 1000 /var/log/pods -path "*/kube-system_$WDRIP_NAME-*" -name '*.log'
}

read_operations() {
    print_newest 30 60 /var/lib/wdrip/operations -name log
}

text=$("read_$WDRIP_KIND" | cut -c1-4000 | tr -d '\000')
while packed=$(printf '%s\n' "$text" | gzip -9 | base64 -w0) && ((${#packed} > WDRIP_BYTES)); do
    # Drop the oldest quarter, and the rest of the line that this cuts.
    text=$(printf '%s\n' "$text" | tail -c $((${#text} * 3 / 4)) | tail -n +2)
done
echo "wdrip-log $packed"
