#!/bin/bash
# Adds the machine-specific parts to the configuration of `kubeadm init`.

require_token() {
    [[ -s /etc/wdrip/bootstrap-token ]] || fail 1 "no bootstrap token on this machine; receive-secrets comes first"
}

# with_token FIELD_LINE LINES: the configuration on standard input, with the bootstrap token from this
# machine's secrets after the first line that equals FIELD_LINE. The token never appears in arguments.
with_token() {
    awk -v after="$1" -v text="$2" '
        BEGIN { getline token < "/etc/wdrip/bootstrap-token"; sub("%", token, text) }
        { print }
        $0 == after && !done { print text; done = 1 }'
}

# Sets CoreDNS's image tag to the package's, if this kubeadm would use another.
with_dns() {
    local tag
    tag=$(ctr --namespace k8s.io images list --quiet | sed -n 's|^wdrip\.local/coredns:||p')
    if [[ -z $tag ]] || kubeadm config images list --kubernetes-version "$(kubeadm version --output short)" \
        --image-repository wdrip.local | grep -x "wdrip\.local/coredns:$tag" >/dev/null; then
        cat
    else
        sed "/^kind: ClusterConfiguration\$/a dns:\\n  imageTag: \"$tag\""
    fi
}

# write_init_config: from standard input. kubeadm always creates a token. No machine joins with it, so it expires at
# once, and the controller manager then deletes it.
write_init_config() {
    (umask 077 && with_token 'kind: InitConfiguration' $'bootstrapTokens:\n- token: %\n  ttl: 1s' | with_dns >"$KUBEADM_CONFIG")
}
