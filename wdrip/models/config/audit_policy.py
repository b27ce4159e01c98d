"""Which requests the API server records in its audit log: a Policy of `audit.k8s.io/v1`."""

from typing import Annotated

from pydantic import Field, model_validator

from wdrip.models.base.files.shapes import Verbatim
from wdrip.models.base.parsing import OneOf, StoredDocument, field_error

MAX_CHARACTERS = 16_000
"""Size limit of a policy as JSON: it is part of the cluster's configuration, which every step receives."""

_STAGES = ("RequestReceived", "ResponseStarted", "ResponseComplete", "Panic")


class AuditResources(StoredDocument):
    """Resources of one API group."""

    group: str = ""
    resources: list[str] = Field(default_factory=list)
    resource_names: list[str] = Field(default_factory=list, alias="resourceNames")


class AuditRule(StoredDocument):
    """What to record for matching requests; the first matching rule applies."""

    level: Annotated[str, OneOf(("None", "Metadata", "Request", "RequestResponse"))]
    users: list[str] = Field(default_factory=list)
    user_groups: list[str] = Field(default_factory=list, alias="userGroups")
    verbs: list[str] = Field(default_factory=list)
    resources: list[AuditResources] = Field(default_factory=list)
    namespaces: list[str] = Field(default_factory=list)
    non_resource_urls: list[str] = Field(default_factory=list, alias="nonResourceURLs")
    omit_stages: list[Annotated[str, OneOf(_STAGES)]] = Field(default_factory=list, alias="omitStages")
    omit_managed_fields: bool | None = Field(default=None, alias="omitManagedFields")


class AuditPolicy(StoredDocument):
    """An audit policy, with the fields of Kubernetes' own type."""

    api_version: Annotated[str, OneOf(("audit.k8s.io/v1",))] = Field(alias="apiVersion")
    kind: Annotated[str, OneOf(("Policy",))]
    metadata: Annotated[dict[str, object], Verbatim()] = Field(
        default_factory=dict, description="Has no effect."
    )
    rules: list[AuditRule]
    omit_stages: list[Annotated[str, OneOf(_STAGES)]] = Field(default_factory=list, alias="omitStages")
    omit_managed_fields: bool = Field(default=False, alias="omitManagedFields")

    @model_validator(mode="after")
    def _validate(self) -> "AuditPolicy":
        if not self.rules:
            raise field_error("is empty", "add a rule such as `- level: Metadata`", "rules")
        size = len(self.as_json())
        if size > MAX_CHARACTERS:
            raise field_error(f"the policy has {size} characters", f"shorten it to {MAX_CHARACTERS}")
        return self

    def as_json(self) -> str:
        """Return the policy as the API server reads it."""
        return self.model_dump_json(exclude_defaults=True, by_alias=True)


METADATA_POLICY = AuditPolicy.model_validate(
    {
        "apiVersion": "audit.k8s.io/v1",
        "kind": "Policy",
        "omitStages": ["RequestReceived"],
        "rules": [
            # Probes and heartbeats would soon push everything else out of a log of limited size.
            {"level": "None", "nonResourceURLs": ["/healthz*", "/livez*", "/readyz*"]},
            {
                "level": "None",
                "users": ["system:apiserver", "system:kube-controller-manager", "system:kube-scheduler"],
                "verbs": ["get", "update"],
                "resources": [{"group": "coordination.k8s.io", "resources": ["leases"]}],
            },
            {
                "level": "None",
                "userGroups": ["system:nodes"],
                "verbs": ["get", "update"],
                "resources": [{"group": "coordination.k8s.io", "resources": ["leases"]}],
            },
            {"level": "Metadata"},
        ],
    }
)
"""The policy of `kubernetes.auditLog`. It records no request or response body, and therefore no secret."""
