"""Paths of the secrets on a machine. They arrive in a tar archive, whose paths are relative to `/`."""

ETCD_CA_FILE = "/etc/kubernetes/pki/etcd/ca.crt"
ETCD_CLIENT_CERTIFICATE_FILE = "/etc/kubernetes/pki/apiserver-etcd-client.crt"
ETCD_CLIENT_KEY_FILE = "/etc/kubernetes/pki/apiserver-etcd-client.key"
"""Where `receive_secrets` puts the API server's credentials for etcd."""

BOOTSTRAP_TOKEN_FILE = "etc/wdrip/bootstrap-token"  # noqa: S105 - a path, not a secret
"""In a master's archive: the kubeadm token, on one line. It never appears in a command."""

BACKUP_KEY_FILE = "etc/wdrip/backup.key"
"""In a master's archive: the key that encrypts backups, if the cluster is configured for that."""

BOOTSTRAP_CERTIFICATE_FILE = "etc/wdrip/bootstrap.crt"
BOOTSTRAP_KEY_FILE = "etc/wdrip/bootstrap.key"
"""The credentials with which a joining machine authenticates to the API server. A token would expire after
the cluster's first day, and anyone could use it."""

BOOTSTRAP_GROUP = "system:bootstrappers:kubeadm:default-node-token"
"""The organization in that certificate. kubeadm allows this group to request a kubelet certificate."""

DISCOVERY_FILE = "/run/wdrip/discovery.conf"
"""The kubeconfig that `kubeadm join` uses. It exists only while the machine joins."""

KUBELET_CERTIFICATE_FILE = "var/lib/kubelet/pki/kubelet.crt"
KUBELET_KEY_FILE = "var/lib/kubelet/pki/kubelet.key"
"""The kubelet's serving certificate, at its default path. Without it the kubelet would use a self-signed one,
which no client could verify."""

KUBELET_CLIENT_FILE = "var/lib/kubelet/pki/kubelet.client.pem"
"""Replaces an expired kubelet client certificate and its key. It is the only file in its archive."""

ROTATION_FOLDER = "etc/wdrip/rotation"
"""For the files that only the machines of a rotated cluster have."""

BACKUP_KEYS_FILE = f"{ROTATION_FOLDER}/backup.keys"
"""On a master or a sandbox, if there are several: all keys that decrypt backups, one on each line."""

MASTER_SECRET_FILES = (
    "etc/kubernetes/pki/ca.crt",
    "etc/kubernetes/pki/ca.key",
    "etc/kubernetes/pki/front-proxy-ca.crt",
    "etc/kubernetes/pki/front-proxy-ca.key",
    "etc/kubernetes/pki/sa.pub",
    "etc/kubernetes/pki/sa.key",
    "etc/kubernetes/pki/apiserver-etcd-client.crt",
    "etc/kubernetes/pki/apiserver-etcd-client.key",
    "etc/etcd/pki/ca.crt",
    "etc/etcd/pki/server.crt",
    "etc/etcd/pki/server.key",
    "etc/etcd/pki/peer.crt",
    "etc/etcd/pki/peer.key",
    BACKUP_KEY_FILE,
    BOOTSTRAP_TOKEN_FILE,
    BOOTSTRAP_CERTIFICATE_FILE,
    BOOTSTRAP_KEY_FILE,
    KUBELET_CERTIFICATE_FILE,
    KUBELET_KEY_FILE,
)
"""The files in a master's archive."""

WORKER_SECRET_FILES = (
    "etc/kubernetes/pki/ca.crt",
    BOOTSTRAP_CERTIFICATE_FILE,
    BOOTSTRAP_KEY_FILE,
    KUBELET_CERTIFICATE_FILE,
    KUBELET_KEY_FILE,
)
"""The files in a worker node's archive."""
