#!/bin/bash
# Checks that Services work from this node: resolves the `kubernetes` Service through the DNS Service, and connects to
# it. That tests both this node's kube-proxy and CoreDNS.
name=kubernetes.default.svc.$WDRIP_DOMAIN

address_of() {
    kubectl --kubeconfig /etc/kubernetes/admin.conf --request-timeout=5s get service "$2" --namespace "$1" \
        --ignore-not-found --output 'jsonpath={.spec.clusterIP}'
}

report_result() {
    printf 'wdrip-services %s\n' "$1"
    exit 0
}

# A DNS query: id 1, recursion desired, one question for the IPv4 address of a name.
question() {
    local label
    printf '\0\1\1\0\0\1\0\0\0\0\0\0'
    for label in ${1//./ }; do
        # shellcheck disable=SC2059  # the length of the label is one byte
        printf "\\x$(printf %x ${#label})%s" "$label"
    done
    printf '\0\0\1\0\1'
}

# The bytes of the answer, in decimal; nothing when there is none within two seconds.
query_dns() {
    question "$name" >"$PRIVATE/question"
    exec 3<>"/dev/udp/$1/53"
    # One write is one datagram.
    cat "$PRIVATE/question" >&3
    timeout 2 dd bs=512 count=1 <&3 2>/dev/null | od -An -v -tu1 | tr -s ' \n' ' ' || true
    exec 3>&-
}

dns=$(address_of kube-system kube-dns) || report_result "the API server does not return the Service kube-dns"
[[ -n $dns ]] || report_result "none: there is no Service kube-dns"
api=$(address_of default kubernetes) || report_result "the API server does not return the Service kubernetes"
read -r -a answer <<<"$(query_dns "$dns")" || true
# Header, question and one record are more than 28 bytes; the fourth holds the result, the last four the address.
count=${#answer[@]}
((count > 28)) || report_result "the cluster's DNS at $dns does not answer"
(((answer[3] & 15) == 0 && answer[7] > 0)) || report_result "the cluster's DNS at $dns does not know $name"
found=${answer[count - 4]}.${answer[count - 3]}.${answer[count - 2]}.${answer[count - 1]}
[[ $found == "$api" ]] || report_result "the cluster's DNS at $dns says that $name is at $found, not at $api"
curl --silent --fail --max-time 3 --cacert /etc/kubernetes/pki/ca.crt --output /dev/null "https://$api/readyz" ||
    report_result "the Service kubernetes at $api does not answer"
report_result ok
