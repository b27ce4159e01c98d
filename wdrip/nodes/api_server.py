"""Derives the API server's arguments, files and volumes from a cluster's configuration."""

from typing import Any

from wdrip.models.change_state.template import Transition
from wdrip.models.config.component_arguments import ADMISSION_PLUGINS, Oidc
from wdrip.models.config.software import Kubernetes
from wdrip.models.config.spellings import wrap_certificates

AUDIT_POLICY_FILE = "etc/kubernetes/audit/policy.json"
OIDC_CA_FILE = "etc/kubernetes/pki/oidc-ca.crt"
"""Paths in a master's secrets archive, if configured. kubeadm mounts the pki folder into the API server."""

ENCRYPTION_FILE = "etc/kubernetes/pki/encryption-config.yaml"
"""The EncryptionConfiguration. A master gets it if the cluster's secrets include an encryption key."""

ISSUER = "service-account-issuer"
"""The argument can be repeated: the first issuer signs, and all are accepted."""

AUDIT_LOG = "/var/log/kubernetes/audit/audit.log"
"""Each master's API server writes its own audit log."""

_AUDIT_LOG_LIMITS = {"audit-log-maxage": "30", "audit-log-maxbackup": "10", "audit-log-maxsize": "100"}
"""Days, files, and megabytes per file: at most 1.1 GB of a master's disk."""


def api_server_files(kubernetes: Kubernetes) -> dict[str, str]:
    """Return the contents of the files that the arguments refer to, by path relative to `/`."""
    files = {}
    if policy := kubernetes.effective_audit_policy:
        files[AUDIT_POLICY_FILE] = policy.as_json()
    if kubernetes.oidc is not None and kubernetes.oidc.ca:
        files[OIDC_CA_FILE] = wrap_certificates(kubernetes.oidc.ca)
    return files


def default_issuer(dns_domain: str) -> str:
    """Return the issuer that kubeadm sets unless another is configured."""
    return f"https://kubernetes.default.svc.{dns_domain}"


def api_server_arguments(kubernetes: Kubernetes, transition: Transition | None = None) -> dict[str, str]:
    """Return the arguments by name. The user's `extraArgs` override derived ones."""
    arguments: dict[str, str] = {}
    if kubernetes.oidc is not None:
        arguments |= _oidc_arguments(kubernetes.oidc)
    if kubernetes.effective_audit_policy:
        arguments |= {
            "audit-policy-file": f"/{AUDIT_POLICY_FILE}",
            "audit-log-path": AUDIT_LOG,
            **_AUDIT_LOG_LIMITS,
        }
    if kubernetes.encrypt_secrets or (transition is not None and transition.reads_encrypted):
        arguments["encryption-provider-config"] = f"/{ENCRYPTION_FILE}"
    arguments |= kubernetes.api_server.extra_args
    if ADMISSION_PLUGINS in arguments:
        # A user's list replaces kubeadm's, and without NodeRestriction any kubelet could change any Node.
        wanted = dict.fromkeys(["NodeRestriction", *arguments[ADMISSION_PLUGINS].split(",")])
        arguments[ADMISSION_PLUGINS] = ",".join(filter(None, wanted))
    return arguments


def api_server_volumes(kubernetes: Kubernetes) -> list[dict[str, Any]]:
    """Return the extra volumes of the API server's pod, as kubeadm HostPathMounts."""
    if kubernetes.effective_audit_policy is None:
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


def _oidc_arguments(oidc: Oidc) -> dict[str, str]:
    arguments = {
        "oidc-issuer-url": oidc.issuer_url,
        "oidc-client-id": oidc.client_id,
        "oidc-username-claim": oidc.username_claim,
        "oidc-username-prefix": oidc.username_prefix,
        "oidc-groups-claim": oidc.groups_claim,
        "oidc-groups-prefix": oidc.groups_prefix,
        "oidc-ca-file": f"/{OIDC_CA_FILE}" if oidc.ca else "",
    }
    return {name: value for name, value in arguments.items() if value}
