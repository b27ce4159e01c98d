#!/bin/bash
# Prints the members and each one's health, as JSON between two marks. Each is queried separately, briefly and
# in parallel, so that dead ones do not slow it down.
SECONDS_EACH=3

# Newer versions query the quorum for the list unless a flag prevents it; older ones never do, and lack the flag.
read_members() {
    local endpoint consistency
    for endpoint in ${WDRIP_ENDPOINTS//,/ }; do
        for consistency in --consistency=s ''; do
            listed=$(etcd_at "$endpoint" --command-timeout="${SECONDS_EACH}s" member list --write-out=json \
                ${consistency:+"$consistency"} 2>/dev/null) && [[ $listed == '{'* ]] && return
        done
    done
    listed=null
}

# healthy URL: whether it reads through the quorum. etcdctl reports an alarm only after such a read has succeeded.
healthy() {
    local words
    words=$(etcd_at "$1" --command-timeout="${SECONDS_EACH}s" endpoint health 2>&1) || [[ $words == *'Active Alarm'* ]]
}

# ask URL FILE: a learner does not know of the quorum's health; nothing that answers no status needs another look.
ask() {
    local status health=false
    status=$(etcd_at "$1" --command-timeout="${SECONDS_EACH}s" endpoint status --write-out=json 2>/dev/null) &&
        [[ $status == '[{'* ]] || status='[]'
    [[ $status == '[]' || $status == *'"isLearner":true'* ]] ||
        ! healthy "$1" || health=true
    printf '{"url": "%s", "health": %s, "status": %s}' "$1" "$health" "$status" >"$2"
}

read_members
mapfile -t urls < <({ grep -o '"clientURLs":\["[^"]*' <<<"$listed" || true; } | cut -d'"' -f4)
for index in "${!urls[@]}"; do
    ask "${urls[index]}" "$PRIVATE/$index" &
done
wait
echo "-----BEGIN ETCD MEMBERS-----"
printf '{"members": %s, "endpoints": [' "$listed"
separator=
for index in "${!urls[@]}"; do
    printf '%s%s' "$separator" "$(<"$PRIVATE/$index")"
    separator=,
done
echo ']}'
echo "-----END ETCD MEMBERS-----"

# certificate FILE: of a kubeconfig the client's.
certificate() {
    if [[ $1 == *.conf ]]; then
        sed -n 's/.*client-certificate-data: //p' "$1" | base64 -d
    else
        cat "$1"
    fi
}

# When each certificate on this machine ends, and when it was written: kubeadm's are valid since their authority is.
list_certificates() {
    local file end
    for file in "$@"; do
        [[ -f $file ]] || continue
        end=$(certificate "$file" | openssl x509 -noout -enddate 2>/dev/null) || continue
        printf 'wdrip-certificate %s %s %s\n' "$(date -u -d "${end#*=}" +%s)" "$(stat -L -c %Y "$file")" "$file"
    done
}

# That takes a second, and the members are listed twice for each step: the list is kept until a file changes, or the
# hour ends.
set -- /etc/{kubernetes,etcd}/pki/*.crt /var/lib/kubelet/pki/kubelet{-client-current.pem,.crt} /etc/kubernetes/*.conf
kept=/run/wdrip/certificates-$({ date +%F-%H; stat -L -c '%i %z %n' "$@" 2>/dev/null || true; } | md5sum | cut -c1-32)
if [[ ! -f $kept ]]; then
    rm -f /run/wdrip/certificates-*
    list_certificates "$@" >"$PRIVATE/certificates"
    mv "$PRIVATE/certificates" "$kept"
fi
cat "$kept"

# An API server issues itself one for a year when it starts. If a renewal ended before the restart, or was made by hand,
# this is what ends first.
age=$({ ps -C kube-apiserver -o etimes= || true; } | sort -n | tail -1)
if [[ -n $age ]]; then
    began=$(($(date +%s) - age))
    printf 'wdrip-certificate %s %s kube-apiserver\n' "$((began + 365 * 86400))" "$began"
fi
