"""`kubernetes`, `etcd` and `runtime` in config.yaml."""

import re
from typing import Annotated, Self

from pydantic import AfterValidator, Field, SecretStr, Strict, model_validator

from wdrip.models.base import patterns
from wdrip.models.base.files.shapes import Ascii, Verbatim
from wdrip.models.base.parsing import OneOf, StoredDocument, field_error
from wdrip.models.config.audit_policy import METADATA_POLICY, AuditPolicy
from wdrip.models.config.component_arguments import Component, Oidc
from wdrip.models.config.fields import must_match
from wdrip.models.config.registries import Registries


def _version(example: str) -> AfterValidator:
    return must_match(patterns.VERSION, "is not a version", f"write one such as {example}")


class Kubernetes(StoredDocument):
    """The version and settings of Kubernetes."""

    name: Annotated[str, OneOf(("kubernetes",))] = "kubernetes"
    version: Annotated[str, _version("1.20.4-aliyun.1"), Ascii()] = Field(
        description="Requested version. A software package of this or the next newer patch provides it, "
        "or only exactly this version where the provider's versionPolicy is `exact`."
    )
    kubeadm_token: SecretStr | None = Field(
        default=None,
        alias="kubeadmToken",
        exclude=True,
        repr=False,
        description="Accepted for compatibility; has no effect, because machines join without a token.",
    )
    api_server: Component = Field(
        default_factory=Component, alias="apiServer", description="kube-apiserver on every master."
    )
    controller_manager: Component = Field(
        default_factory=Component,
        alias="controllerManager",
        description="kube-controller-manager on every master.",
    )
    scheduler: Component = Field(default_factory=Component, description="kube-scheduler on every master.")
    kubelet: dict[str, object] = Field(
        default_factory=dict,
        description="Fields of KubeletConfiguration for every node, e.g. `containerLogMaxSize: 50Mi`. This "
        "version must have them; those that wdrip itself sets are rejected.",
    )
    reserve_resources: Annotated[bool, Strict()] | None = Field(
        default=None,
        alias="reserveResources",
        description="[Reserve CPU and memory](docs/reference/machines/reserved-resources.md) for the system "
        "on every node, by the machine's size. Pods can request that much less. On for a new cluster.",
    )
    oidc: Oidc | None = None
    audit_log: Annotated[bool, Strict()] | None = Field(
        default=None,
        alias="auditLog",
        description="Write an [audit log](docs/reference/clusters/components.md#audit-log) of who did what, "
        "without the contents of objects. On for a new cluster.",
    )
    audit_policy: AuditPolicy | None = Field(
        default=None,
        alias="auditPolicy",
        description="What the audit log records, in place of wdrip's policy: a Policy of audit.k8s.io/v1.",
    )
    audit_policy_file: Annotated[str | None, Verbatim()] = Field(
        default=None,
        alias="auditPolicyFile",
        description="File with that policy, relative to this one; the `wdrip` command reads it.",
    )
    encrypt_secrets: Annotated[bool, Strict()] | None = Field(
        default=None,
        alias="encryptSecrets",
        description="Encrypt Secrets in etcd (`secretbox`), with a key that is stored in the cluster's "
        "encrypted secrets and in those of each backup. On for a new cluster.",
    )

    @property
    def has_arguments(self) -> bool:
        return any(
            component.extra_args for component in (self.api_server, self.controller_manager, self.scheduler)
        )

    @property
    def effective_audit_policy(self) -> AuditPolicy | None:
        """The policy that the API servers get; None if they write no audit log."""
        return self.audit_policy or (METADATA_POLICY if self.audit_log else None)

    @model_validator(mode="after")
    def _validate_audit_policy(self) -> Self:
        if self.audit_log is False and (self.audit_policy or self.audit_policy_file):
            raise field_error("is false, but an audit policy is set", "leave one of them out", "auditLog")
        if self.audit_policy is not None and self.audit_policy_file is not None:
            raise field_error(
                "cannot be combined with auditPolicy", "leave one of them out", "auditPolicyFile"
            )
        return self

    @model_validator(mode="after")
    def _validate_token(self) -> Self:
        token = self.kubeadm_token
        if token is not None and not re.fullmatch(patterns.KUBEADM_TOKEN, token.get_secret_value()):
            remedy = "generate one with `wdrip token new` ([a-z0-9]{6}.[a-z0-9]{16})"
            raise field_error("is not a bootstrap token", remedy, "kubeadmToken")
        return self


class Etcd(StoredDocument):
    """The store behind the API server."""

    name: Annotated[str, OneOf(("etcd",))] = "etcd"
    version: Annotated[str, _version("v3.4.3"), Ascii()] = Field(
        description="Requested version, e.g. `v3.4.3`."
    )


class Runtime(StoredDocument):
    """The container runtime."""

    name: Annotated[str, OneOf(("docker", "containerd"))] = Field(description="`docker` or `containerd`.")
    version: Annotated[str, _version("19.03.5"), Ascii()] = Field(
        description="Requested version, e.g. `19.03.5`."
    )
    registries: Registries = Field(
        default_factory=list,
        description="Mirrors and CAs of image registries, for every machine.",
    )
