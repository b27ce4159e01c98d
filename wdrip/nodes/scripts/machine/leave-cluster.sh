#!/bin/bash
# Removes this machine from the cluster, even across reboots. Deleting the instance afterwards may be slow or fail.
say "stopping kubelet, etcd and every container"
for unit in kubelet etcd wdrip-pod-network wdrip-recorder; do
    systemctl disable --quiet "$unit" 2>/dev/null || true
done
systemctl stop wdrip-recorder 2>/dev/null || true
systemctl stop kubelet etcd wdrip-pod-network 2>/dev/null || true
# Delete every credential of the cluster.
rm -rf /etc/kubernetes /etc/etcd /etc/wdrip/bootstrap-token /etc/wdrip/bootstrap.crt /etc/wdrip/bootstrap.key \
    /etc/wdrip/backup.key /etc/wdrip/rotation /var/lib/kubelet/pki /var/lib/wdrip/recorder /var/lib/wdrip/setup
stop_containers
say "left"
