#!/bin/bash
# Before each start of the kubelet: sets resolvConf to systemd-resolved's list of name servers if this machine uses that
# service, whose local address pods cannot reach, and unsets it otherwise. kubeadm may have put the first master's choice
# into the ConfigMap that all machines download.
#
# Any other value is the user's, and stays. The user's flags and drop-ins override this file anyway.
set -euo pipefail
file=/var/lib/kubelet/config.yaml
resolved=/run/systemd/resolve/resolv.conf

# The list outlives a stopped service. /etc/resolv.conf tells whether the machine still depends on that service.
if [[ -e $resolved ]] && { systemctl is-active --quiet systemd-resolved || grep -q '^nameserver 127.0.0.53' /etc/resolv.conf; }; then
    ! grep -q ^resolvConf: "$file" || exit 0
    change="/^kind: KubeletConfiguration/a resolvConf: $resolved"
else
    grep -qx "resolvConf: $resolved" "$file" || exit 0
    change=/^resolvConf:/d
fi
# The copy keeps the file's mode.
cp -a "$file" "$file.new"
sed "$change" "$file" | dd of="$file.new" conv=fsync status=none
mv -f "$file.new" "$file"
