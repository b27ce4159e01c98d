#!/bin/bash
# Renews kubeadm's certificates on this master, and restarts the components that use them. etcd's certificates are valid
# for ten years, and a kubelet renews its own.

# Whether the API server answers with the certificate that is on the disk now.
serves_new_certificate() {
    local served
    served=$(openssl s_client -connect 127.0.0.1:6443 </dev/null 2>/dev/null | openssl x509 -noout -serial) &&
        [[ $served == "$(openssl x509 -noout -serial -in /etc/kubernetes/pki/apiserver.crt)" ]] &&
        kubectl --kubeconfig /etc/kubernetes/admin.conf --request-timeout=5s get --raw /readyz
}

# Renew each by name, without the API server, which may be unusable. Without it, `renew all` assumes a kubeadm-managed
# etcd, and fails halfway because that CA's key is missing.
names=(apiserver apiserver-kubelet-client front-proxy-client admin.conf controller-manager.conf scheduler.conf)
[[ ! -e /etc/kubernetes/super-admin.conf ]] || names+=(super-admin.conf)
# kubeadm overwrites each file without syncing it, and cannot renew one that a power cut has emptied.
saved=/etc/kubernetes/before-renewal.tar
if after_power_cut && [[ -e $saved ]]; then
    say "restoring the certificates from before the power cut"
    tar --extract --file "$saved" --directory /
fi
tar --create --ignore-failed-read /etc/kubernetes/{admin,super-admin,controller-manager,scheduler}.conf \
    /etc/kubernetes/pki/{apiserver,apiserver-kubelet-client,front-proxy-client}.* \
    2>/dev/null | write_file "$saved" 600 >/dev/null
for name in ${names[@]+"${names[@]}"}; do
    kubeadm certs renew "$name" --kubeconfig "$PRIVATE/none" 2>&1
done
adapt_to_rotation
sync_changes
rm "$saved"
openssl x509 -noout -checkend $((60 * 86400)) -in /etc/kubernetes/pki/apiserver.crt >/dev/null ||
    fail 1 "kubeadm did not renew the API server's certificate; nothing was restarted"
# Without its kubelet, no API server starts.
if report_expired_certificate; then exit 0; fi
# The API server comes last: if the script is interrupted, only its age shows that a restart is still needed.
restart_component kube-controller-manager SIGTERM
restart_component kube-scheduler SIGTERM
# After SIGTERM it closes its port at once, but would wait a minute for watches to end.
restart_component kube-apiserver SIGTERM SIGKILL
wait_until 180 "the API server to serve the new certificate" serves_new_certificate ||
    fail "$NOT_IN_TIME" "the API server does not serve the new certificate"
say "renewed"
