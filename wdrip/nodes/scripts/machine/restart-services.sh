#!/bin/bash
# The mildest remedy for a node that is not Ready. Containers live on.
say "restarting containerd and kubelet"
systemctl reset-failed containerd kubelet 2>/dev/null || true
systemctl enable --quiet containerd kubelet
systemctl stop kubelet
systemctl restart --no-block containerd
wait_until 60 "containerd" ctr version || fail_with_unit containerd "containerd does not answer"
# Sent by wdrip in place of one that had ended. The kubelet takes only a link.
sent=/var/lib/kubelet/pki/kubelet.client.pem
if [[ -e $sent ]]; then
    name=kubelet-client-$(date -u +%F-%H-%M-%S).pem
    mv "$sent" "${sent%/*}/$name"
    ln -sfn "$name" "$KUBELET_CERTIFICATE"
fi
systemctl start kubelet
# Its pods' network hangs on it.
if [[ -e /etc/systemd/system/wdrip-pod-network.service ]]; then
    systemctl restart wdrip-pod-network
fi
# A master's member too: etcd that runs is left alone.
if [[ -e /etc/etcd/etcd.env ]]; then
    systemctl start --no-block etcd
fi
# An API server that accepts connections and answers none: the kubelet's probe ends it after two minutes, but a kubelet
# that has just started counts from the beginning. curl's 28 is a time-out; whatever else it says, somebody has answered.
if [[ -e /etc/kubernetes/manifests/kube-apiserver.yaml ]]; then
    code=0
    curl --silent --insecure --max-time 10 --output /dev/null https://127.0.0.1:6443/livez || code=$?
    if ((code == 28)); then
        say "the API server does not answer; another one is started"
        restart_program kube-apiserver SIGKILL
    fi
fi
tell_ended_kubelet_certificate || true
say "restarted; kubelet: $(systemctl is-active kubelet)"
