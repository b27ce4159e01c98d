#!/bin/bash
# The API server's name resolves through /etc/hosts. So booting needs no name server, and a master can use its own
# address: a layer-4 load balancer does not route a backend's traffic back to that backend.

# resolve_endpoint NAME ADDRESS
resolve_endpoint() {
    if [[ -d /etc/cloud/cloud.cfg.d ]]; then
        # cloud-init would overwrite the hosts file at the next boot.
        echo 'manage_etc_hosts: false' | write_file /etc/cloud/cloud.cfg.d/99-wdrip.cfg 644 >/dev/null
    fi
    touch /etc/hosts
    rewrite_hosts "$1" "$2" /etc/hosts | write_file /etc/hosts 644 >/dev/null
    # Host-network pods such as kube-proxy have a copy from their start. It is bind-mounted, so write it in place.
    local copy content
    for copy in /var/lib/kubelet/pods/*/etc-hosts; do
        if [[ -e $copy ]] && grep --fixed-strings --word-regexp --quiet "$1" "$copy"; then
            content=$(rewrite_hosts "$1" "$2" "$copy")
            echo "$content" >"$copy"
        fi
    done
    say "$1 is $2"
}

# rewrite_hosts NAME ADDRESS FILE: prints the hosts file with that address for the name.
rewrite_hosts() {
    awk -v name="$1" '{ for (i = 2; i <= NF; i++) if ($i == name) next; print }' "$3"
    echo "$2 $1"
}
