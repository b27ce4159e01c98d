#!/bin/bash
# Prints the members and their health as JSON between two markers, then this machine's certificates. Members are queried
# in parallel with a short timeout, so that dead ones do not delay the report.
SECONDS_EACH=${WDRIP_ETCD_SECONDS:-3}

# Newer versions need a quorum for the list unless a flag says otherwise. Older ones never do, and lack the flag.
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

# healthy URL: true if a quorum read succeeds. etcdctl reports an alarm only after such a read has succeeded.
healthy() {
    local output
    output=$(etcd_at "$1" --command-timeout="${SECONDS_EACH}s" endpoint health 2>&1) || [[ $output == *'Active Alarm'* ]]
}

# query_member URL FILE: skips the health check for a learner, and for a member that returned no status.
query_member() {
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
    query_member "${urls[index]}" "$PRIVATE/$index" &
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

# certificate FILE: prints the certificate; for a kubeconfig, the client certificate.
certificate() {
    if [[ $1 == *.conf ]]; then
        sed -n 's/.*client-certificate-data: //p' "$1" | base64 -d
    else
        cat "$1"
    fi
}

# Prints when each certificate expires and when its file was written. kubeadm copies notBefore from the CA.
list_certificates() {
    local file end
    for file in "$@"; do
        [[ -f $file ]] || continue
        # OpenSSL 3 would spend nine tenths of its time on loading the system's CAs.
        end=$(certificate "$file" | SSL_CERT_FILE=/dev/null openssl x509 -noout -enddate 2>/dev/null) || continue
        printf 'wdrip-certificate %s %s %s\n' "$(date -u -d "${end#*=}" +%s)" "$(stat -L -c %Y "$file")" "$file"
    done
}

# Listing starts many processes and runs twice per step, so it is cached until a file changes or the hour ends.
set -- /etc/{kubernetes,etcd}/pki/*.crt /var/lib/kubelet/pki/kubelet{-client-current.pem,.crt} /etc/kubernetes/*.conf
cache=/run/wdrip/certificates-$({ date +%F-%H; stat -L -c '%i %z %n' "$@" 2>/dev/null || true; } | md5sum | cut -c1-32)
if [[ ! -f $cache ]]; then
    rm -f /run/wdrip/certificates-*
    list_certificates "$@" >"$PRIVATE/certificates"
    mv "$PRIVATE/certificates" "$cache"
fi
cat "$cache"

# An API server issues itself a one-year certificate when it starts. That one expires first if the others were renewed
# without a restart.
age=$({ ps -C kube-apiserver -o etimes= || true; } | sort -n | tail -1)
if [[ -n $age ]]; then
    began=$(($(date +%s) - age))
    printf 'wdrip-certificate %s %s kube-apiserver\n' "$((began + 365 * 86400))" "$began"
fi
