#!/bin/bash
# Renews what kubeadm issued on this master, and restarts what holds the old certificates. etcd's are valid for ten years,
# and a kubelet renews its own.

# Whether the API server answers with the certificate that is on the disk now.
serves_new() {
    local served
    served=$(openssl s_client -connect 127.0.0.1:6443 </dev/null 2>/dev/null | openssl x509 -noout -serial) &&
        [[ $served == "$(openssl x509 -noout -serial -in /etc/kubernetes/pki/apiserver.crt)" ]] &&
        kubectl --kubeconfig /etc/kubernetes/admin.conf --request-timeout=5s get --raw /readyz
}

# Each by its name, and without asking the API server, which may be unusable by now. Then `renew all` would assume an
# etcd of kubeadm's own, and fail halfway for want of its authority's key.
names=(apiserver apiserver-kubelet-client front-proxy-client admin.conf controller-manager.conf scheduler.conf)
[[ ! -e /etc/kubernetes/super-admin.conf ]] || names+=(super-admin.conf)
for name in ${names[@]+"${names[@]}"}; do
    kubeadm certs renew "$name" --kubeconfig "$PRIVATE/none" 2>&1
done
openssl x509 -noout -checkend $((60 * 86400)) -in /etc/kubernetes/pki/apiserver.crt >/dev/null ||
    fail 1 "kubeadm did not renew the API server's certificate; nothing was restarted"
# Without its kubelet, no API server starts.
if tell_ended_kubelet_certificate; then exit 0; fi
# The API server comes last: if this ends early, only its age shows that something still has an old certificate.
restart_program kube-controller-manager SIGTERM
restart_program kube-scheduler SIGTERM
# It closes its port at once, and would then wait a minute for watches, which never end.
restart_program kube-apiserver SIGTERM SIGKILL
wait_until 180 "the API server to serve the new certificate" serves_new ||
    fail "$NOT_IN_TIME" "the API server does not serve the new certificate"
say "renewed"
