#!/bin/bash
# Resolves the `kubernetes` Service through the cluster's DNS, and connects to it. That tests both kube-proxy and CoreDNS.

# address_of KUBECONFIG NAMESPACE SERVICE: prints the Service's cluster IP, or nothing if it does not exist.
address_of() {
    kubectl --kubeconfig "$1" --request-timeout=5s get service "$3" --namespace "$2" \
        --ignore-not-found --output 'jsonpath={.spec.clusterIP}'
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

# query_dns DNS NAME: the bytes of the answer, in decimal; nothing when there is none within two seconds.
query_dns() {
    question "$2" >"$PRIVATE/question"
    exec 3<>"/dev/udp/$1/53"
    # One write is one datagram.
    cat "$PRIVATE/question" >&3
    timeout 2 dd bs=512 count=1 <&3 2>/dev/null | od -An -v -tu1 | tr -s ' \n' ' ' || true
    exec 3>&-
}

# why_unresolved DNS DOMAIN API: prints the problem, unless the Service's name resolves to the address API.
why_unresolved() {
    local name=kubernetes.default.svc.$2 answer count found
    read -r -a answer <<<"$(query_dns "$1" "$name")" || true
    # Header, question and one record are more than 28 bytes; the fourth holds the result, the last four the address.
    count=${#answer[@]}
    if ((count <= 28)); then
        echo "the cluster's DNS at $1 does not answer"
    elif (((answer[3] & 15) != 0 || answer[7] == 0)); then
        echo "the cluster's DNS at $1 does not know $name"
    else
        found=${answer[count - 4]}.${answer[count - 3]}.${answer[count - 2]}.${answer[count - 1]}
        [[ $found == "$3" ]] || echo "the cluster's DNS at $1 says that $name is at $found, not at $3"
    fi
}

# why_unreachable API [CURL FLAG...]: prints the problem, unless the Service answers with the cluster's certificate.
why_unreachable() {
    curl --silent "${@:2}" --max-time 3 --cacert /etc/kubernetes/pki/ca.crt --output /dev/null "https://$1/readyz" ||
        echo "the Service kubernetes at $1 does not answer"
}
