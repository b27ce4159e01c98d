"""The cluster configuration that a user passes to `wdrip create` and `wdrip apply`."""

from typing import Annotated, Any, Self

from pydantic import AfterValidator, AwareDatetime, Field, Strict, model_validator

from wdrip.models.base import cidrs, patterns
from wdrip.models.base.defaults import find_defaults
from wdrip.models.base.files.shapes import Verbatim
from wdrip.models.base.parsing import OneOf, StoredDocument, field_error, read_yaml
from wdrip.models.config import spellings
from wdrip.models.config.api_endpoint import ApiEndpoint
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.models.config.fields import must_match
from wdrip.models.config.iaas import Iaas
from wdrip.models.config.maintenance import MAX_WINDOWS, MaintenanceWindow
from wdrip.models.config.manifests import Addons
from wdrip.models.config.network import NODE_MASKS, Network, overlap_error, validate_address_or_name
from wdrip.models.config.node_setup import NodeSetup
from wdrip.models.config.quorum_loss import QuorumLossPolicy
from wdrip.models.config.software import Etcd, Kubernetes, Runtime

MASTERS_EXPECTED = 7
"""The largest recommended number of masters; the pod range must have room for them."""

SHOWN_IF_SET = {
    *("etcd_disk", "vpc", "deployment_set", "metadata_tokens", "key_pair_name", "security_group_ids"),
    *("resource_group_id", "tags", "performance_level", "encrypted", "kms_key_id", "api_endpoint"),
    *("reserve_resources", "encrypt_secrets", "registries", "node_setup", "all", "named", "revision"),
    *("full_drill_every_seconds", "copy_to", "continuous", "recovery_window_seconds", "maintenance_windows"),
    *("audit_log", "encrypt_disks", "network_policy", "block_metadata"),
}
"""The fields that users do not see while they have their defaults."""


class ClusterConfig(StoredDocument):
    """The desired cluster: the file passed to `wdrip create --config`."""

    clusterid: Annotated[
        str,
        must_match(
            patterns.CLUSTER_NAME,
            "is not a name that Kubernetes, ROS, ECS and OSS all accept",
            "use 2 to 54 lower-case letters, digits and inner hyphens, beginning with a letter",
        ),
    ] = Field(description="The cluster's name, e.g. `kubernetes-id-001`; also the name of its ROS stack.")
    iaas: Iaas
    registry: Annotated[
        str,
        must_match(
            patterns.REGISTRY,
            "is not an image registry",
            "write host and path without scheme, such as registry-vpc.cn-hangzhou.aliyuncs.com",
        ),
        spellings.HOST,
    ] = Field(description="Registry of the control plane's images, without scheme.")
    namespace: Annotated[
        str, must_match(patterns.NAMESPACE, "is not a Kubernetes namespace", "write one such as default")
    ] = Field(default="default", description="Accepted for compatibility; has no effect.")
    cloud_type: Annotated[str, OneOf(("public",))] = Field(
        default="public", alias="cloudType", description="Only the public cloud is supported."
    )
    kubernetes: Kubernetes
    etcd: Etcd
    runtime: Runtime
    sans: list[Annotated[str, AfterValidator(validate_address_or_name), spellings.HOST]] = Field(
        default_factory=list,
        description="Additional addresses and names in the API server's certificate, besides both endpoints. "
        "A name may begin with `*.`.",
    )
    network: Network
    api_endpoint: ApiEndpoint = Field(default_factory=ApiEndpoint, alias="apiEndpoint")
    node_setup: Annotated[NodeSetup, Verbatim()] = Field(default_factory=NodeSetup, alias="nodeSetup")
    addons: Addons = Field(default_factory=Addons)
    backup: BackupPolicy = Field(default_factory=BackupPolicy)
    deletion_protection: Annotated[bool, Strict()] = Field(
        default=False,
        alias="deletionProtection",
        description="Reject `wdrip delete` and `wdrip recover -f` until `wdrip protect NAME --off`.",
    )
    certificates_after: AwareDatetime | None = Field(
        default=None,
        alias="certificatesAfter",
        description="Renew masters' certificates that were issued before this time, e.g. "
        "`2026-12-21T08:00:00Z`; `wdrip certificates renew` sets it.",
    )
    quorum_loss: QuorumLossPolicy = Field(default_factory=QuorumLossPolicy, alias="quorumLoss")
    maintenance_windows: list[MaintenanceWindow] = Field(
        default_factory=list,
        alias="maintenanceWindows",
        max_length=MAX_WINDOWS,
        description="When non-urgent work may begin; by default at any time. Healing never waits.",
    )

    @classmethod
    def from_yaml(cls, text: str) -> Self:
        """Parse a configuration file.

        Raises InvalidInput with the YAML path of the field, the problem and the remedy, never with the token.
        """
        return read_yaml(cls, text, "configuration file")

    def dump_for_users(self) -> dict[str, Any]:
        """Return the JSON for `wdrip get -o config` and for plans. The stored form has more keys."""
        return self.model_dump(mode="json", exclude=find_defaults(self, SHOWN_IF_SET))

    def token(self) -> str | None:
        """Return the configured kubeadm token in plain text; None if there is none."""
        secret = self.kubernetes.kubeadm_token
        return secret.get_secret_value() if secret is not None else None

    def without_token(self) -> Self:
        """Return a copy without the kubeadm token."""
        return self.model_copy(
            update={"kubernetes": self.kubernetes.model_copy(update={"kubeadm_token": None})}
        )

    @model_validator(mode="after")
    def _validate_private_endpoint(self) -> Self:
        if not self.api_endpoint.public and self.iaas.vpc is None:
            problem = "is false, but no Temporal worker has a route into a VPC that does not exist yet"
            raise field_error(problem, "name the workers' VPC in iaas.vpc", "apiEndpoint.public")
        return self

    @model_validator(mode="after")
    def _validate_no_overlap(self) -> Self:
        vpc, network = self.iaas.vpccidr, self.network
        taken = (vpc, network.podcidr, network.svccidr)
        for field, cidr in (("podcidr", network.podcidr), ("svccidr", network.svccidr)):
            if cidr.overlaps(vpc):
                others = tuple(other for other in taken if other is not cidr)
                raise overlap_error(f"network.{field}", cidr, f"VPC range {vpc}", others)
        return self

    @model_validator(mode="after")
    def _validate_node_capacity(self) -> Self:
        network = self.network
        needed = MASTERS_EXPECTED + 1
        room = cidrs.node_capacity(network.podcidr, network.net_mask)
        if room < needed:
            # The shortest prefix that divides the pod range into enough node ranges.
            mask = network.podcidr.prefixlen + (needed - 1).bit_length()
            smaller = f"{mask} or more, or " if mask in NODE_MASKS else ""
            raise field_error(
                f"pod range {network.podcidr} holds {room} nodes of /{network.net_mask}, {needed} are needed "
                f"({MASTERS_EXPECTED} masters and the workers)",
                f"choose {smaller}a larger podcidr",
                "network.netMask",
            )
        return self
