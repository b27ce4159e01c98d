"""Rejects audit policies and OIDC settings with which an API server would not start.

Source: pkg/apis/audit/validation and pkg/apis/apiserver/validation of the module k8s.io/apiserver, 0.37.3.
"""

import re

from wdrip.errors import InvalidInput
from wdrip.models.base.patterns import DNS_LABEL
from wdrip.models.config.audit_policy import AuditRule
from wdrip.models.config.cluster import Kubernetes

_GROUP = re.compile(rf"\*?|{DNS_LABEL}(\.{DNS_LABEL})*")
_PATH = re.compile(r"\*|/[^*]*\*?")
_ISSUER = re.compile(r"https://[^/@?#]+(/[^?#]*)?")


def require_audit_policy(kubernetes: Kubernetes) -> None:
    """Raise InvalidInput for the first rule that the API server would reject."""
    for number, rule in enumerate(kubernetes.audit_policy.rules if kubernetes.audit_policy else ()):
        _require_rule(f"kubernetes.auditPolicy.rules[{number}]", rule)


def require_oidc(kubernetes: Kubernetes) -> None:
    """Raise InvalidInput for an issuer that the API server would reject, or OIDC arguments without one."""
    if kubernetes.oidc is None:
        given = [name for name in kubernetes.api_server.extra_args if name.startswith("oidc-")]
        if given and not {"oidc-issuer-url", "oidc-client-id"} <= set(given):
            field = f"kubernetes.apiServer.extraArgs.{given[0]}"
            raise InvalidInput(field, "needs both an issuer and a client", "name them in kubernetes.oidc")
    elif not _ISSUER.fullmatch(kubernetes.oidc.issuer_url):
        remedy = "write it as the provider's tokens have it in `iss`"
        raise InvalidInput("kubernetes.oidc.issuerUrl", "must not have a user, a query or a fragment", remedy)


def _require_rule(field: str, rule: AuditRule) -> None:
    if rule.non_resource_urls and (rule.resources or rule.namespaces):
        raise InvalidInput(
            field, "has nonResourceURLs together with resources or namespaces", "write two rules"
        )
    for path in rule.non_resource_urls:
        if not _PATH.fullmatch(path):
            remedy = "begin it with `/`, and use `*` only at its end"
            raise InvalidInput(f"{field}.nonResourceURLs", f"{path!r} is not a path", remedy)
    for number, resource in enumerate(rule.resources):
        prefix = f"{field}.resources[{number}]"
        if not _GROUP.fullmatch(resource.group):
            remedy = "write one such as `apps`, without a version"
            raise InvalidInput(f"{prefix}.group", f"{resource.group!r} is not an API group", remedy)
        if resource.resource_names and not resource.resources:
            raise InvalidInput(
                prefix, "has resourceNames without resources", "add e.g. `resources: [secrets]`"
            )
