"""Scripts that fill and read a backup."""

FILL = """
set -e
cd {folder}
PATH=/var/lib/wdrip/sandbox/{package}/bin:$PATH
ip link set lo up
etcd >/dev/null 2>&1 &
trap 'kill $!' EXIT
etcdctl --command-timeout=30s put /registry/secrets/default/damaged junk
etcdctl snapshot save snapshot.db
mkdir -p /etc/wdrip
echo key >/etc/wdrip/backup.key
"""
KUBECTL = (
    "nsenter --net=/run/netns/wdrip-sandbox /var/lib/wdrip/sandbox/{package}/bin/kubectl "
    "--cache-dir /run/cache --kubeconfig /var/lib/wdrip/sandbox/open/kubeconfig"
)
