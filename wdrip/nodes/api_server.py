"""The API server's part of a cluster's configuration: its arguments, and the files that they name."""

from typing import Any

from wdrip.models.config.cluster import Kubernetes
from wdrip.models.config.component_arguments import ADMISSION_PLUGINS, Oidc

AUDIT_POLICY_FILE = "etc/kubernetes/audit/policy.json"
OIDC_CA_FILE = "etc/kubernetes/pki/oidc-ca.crt"
"""Members of a master's archive of secrets, where the configuration has them. kubeadm mounts the second's
folder into the API server's pod."""

ENCRYPTION_FILE = "etc/kubernetes/pki/encryption-config.yaml"
"""The EncryptionConfiguration: a member of that archive where the cluster's secrets have a key for it."""

AUDIT_LOG = "/var/log/kubernetes/audit/audit.log"
"""On each master: what its own API server did."""

_AUDIT_LOG_LIMITS = {"audit-log-maxage": "30", "audit-log-maxbackup": "10", "audit-log-maxsize": "100"}
"""Days, files and megabytes of a file: at most 1.1 GB of a master's disk."""


def api_server_files(kubernetes: Kubernetes) -> dict[str, str]:
    """The files that its arguments name, by their paths relative to `/`."""
    files = {}
    if kubernetes.audit_policy is not None:
        files[AUDIT_POLICY_FILE] = kubernetes.audit_policy.as_json()
    if kubernetes.oidc is not None and kubernetes.oidc.ca:
        files[OIDC_CA_FILE] = kubernetes.oidc.ca
    return files


def api_server_arguments(kubernetes: Kubernetes) -> dict[str, str]:
    """Its arguments by name; those that a person wrote out win over derived ones."""
    arguments: dict[str, str] = {}
    if kubernetes.oidc is not None:
        arguments |= _oidc(kubernetes.oidc)
    if kubernetes.audit_policy is not None:
        arguments |= {
            "audit-policy-file": f"/{AUDIT_POLICY_FILE}",
            "audit-log-path": AUDIT_LOG,
            **_AUDIT_LOG_LIMITS,
        }
    if kubernetes.encrypt_secrets:
        arguments["encryption-provider-config"] = f"/{ENCRYPTION_FILE}"
    arguments |= kubernetes.api_server.extra_args
    if ADMISSION_PLUGINS in arguments:
        # A person's list replaces kubeadm's own, and without this one each kubelet may change every Node.
        wanted = dict.fromkeys(["NodeRestriction", *arguments[ADMISSION_PLUGINS].split(",")])
        arguments[ADMISSION_PLUGINS] = ",".join(filter(None, wanted))
    return arguments


def api_server_volumes(kubernetes: Kubernetes) -> list[dict[str, Any]]:
    """What its pod needs of the machine besides kubeadm's own mounts, as kubeadm's HostPathMount."""
    if kubernetes.audit_policy is None:
        return []
    policy, log = f"/{AUDIT_POLICY_FILE}", AUDIT_LOG.rpartition("/")[0]
    return [
        {
            "name": "audit-policy",
            "hostPath": policy,
            "mountPath": policy,
            "readOnly": True,
            "pathType": "File",
        },
        {"name": "audit-log", "hostPath": log, "mountPath": log, "pathType": "DirectoryOrCreate"},
    ]


def _oidc(oidc: Oidc) -> dict[str, str]:
    given = {
        "oidc-issuer-url": oidc.issuer_url,
        "oidc-client-id": oidc.client_id,
        "oidc-username-claim": oidc.username_claim,
        "oidc-username-prefix": oidc.username_prefix,
        "oidc-groups-claim": oidc.groups_claim,
        "oidc-groups-prefix": oidc.groups_prefix,
        "oidc-ca-file": f"/{OIDC_CA_FILE}" if oidc.ca else "",
    }
    return {name: value for name, value in given.items() if value}
