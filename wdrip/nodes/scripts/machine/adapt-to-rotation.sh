#!/bin/bash
# Adapts kubeadm's files to the trusted CAs. kubeadm uses only the first certificate in ca.crt.
pki=/etc/kubernetes/pki

for kubeconfig in /etc/kubernetes/{admin,super-admin,controller-manager,scheduler,kubelet}.conf; do
    [[ -s $kubeconfig ]] || continue
    adapted=$(sed "s|\(certificate-authority-data:\) .*|\1 $(base64 --wrap=0 $pki/ca.crt)|" "$kubeconfig")
    printf '%s\n' "$adapted" | write_file "$kubeconfig" 600 >/dev/null
done
[[ -e $pki/ca.key ]] || exit 0

# A pod that has read only the old CA verifies the API server through the cross certificate.
chain=$(openssl x509 -in $pki/apiserver.crt && cat /etc/wdrip/rotation/cross.pem)
printf '%s\n' "$chain" | write_file $pki/apiserver.crt 644 >/dev/null

# The controller manager's signer rejects a file with two certificates.
openssl x509 -in $pki/ca.crt | write_file $pki/signer.pem 600 >/dev/null
manifest=/etc/kubernetes/manifests/kube-controller-manager.yaml
if grep -qsF -e "--cluster-signing-cert-file=$pki/ca.crt" $manifest; then
    # The kubelet would read a temporary file in its directory as a second pod.
    sed "s|\(--cluster-signing-cert-file=$pki\)/ca.crt|\1/signer.pem|" $manifest |
        write_file /etc/kubernetes/adapted.yaml 600 >/dev/null
    mv /etc/kubernetes/adapted.yaml $manifest
fi
