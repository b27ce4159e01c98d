#!/bin/bash
# Before the package is installed: makes each of a master's services run in the sandbox's network, and with containerd
# every pod. That network has this machine's address, but no route. After a reboot it is gone, and nothing starts.
create_network
$ENTER ip address replace "$WDRIP_IP/32" dev lo
# This setting is separate for each network namespace, and kubeadm checks it.
$ENTER tee /proc/sys/net/ipv4/ip_forward <<<1 >/dev/null
while read -r unit command; do
    printf '%s%s %s\n' "${WDRIP_DROP_IN%COMMAND*}" "$ENTER" "$command" |
        write_file "/etc/systemd/system/$unit.d/sandbox.conf" 644 >/dev/null
done <<<"$WDRIP_COMMANDS"
