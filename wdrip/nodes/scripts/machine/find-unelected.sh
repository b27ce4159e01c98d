#!/bin/bash
# Prints the components that a user runs on this master without the leader lease that wdrip observes.
for component in kube-controller-manager kube-scheduler; do
    manifest=/etc/kubernetes/manifests/$component.yaml
    [[ -e $manifest ]] || continue
    # Each flag with its last value, which is the one that counts.
    flags=$(sed -n "s/^[ -]*[\"']\?--\(leader-elect[a-z-]*=[^\"' ]*\).*/\1/p" "$manifest" |
        awk -F= '{ last[$1] = $0 } END { for (flag in last) print last[flag] }')
    # The scheduler may have the same settings in a file.
    config=$(sed -n "s/^[ -]*[\"']\?--config=\([^\"' ]*\).*/\1/p" "$manifest" | tail -1)
    [[ ! -f $config ]] || flags+=$'\n'$(tr -d "\"' " <"$config" |
        sed -n 's/^leaderElect:/leader-elect=/p; s/^resourceName:/leader-elect-resource-name=/p')
    usual="leader-elect-resource-(name=$component|namespace=kube-system|lock=.*leases)"
    if grep -Evx "$usual" <<<"$flags" | grep -Eix 'leader-elect=(false|f|0)|leader-elect-resource-.*' >/dev/null; then
        echo "wdrip-unelected $component"
    fi
done
