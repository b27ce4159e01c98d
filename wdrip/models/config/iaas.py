"""`iaas` in config.yaml: the machines and where they run."""

from ipaddress import IPv4Network
from typing import Annotated, Any, Self

from pydantic import Field, Strict, StrictInt, model_validator

from wdrip.models.base import cidrs, patterns
from wdrip.models.base.parsing import OneOf, StoredDocument, field_error
from wdrip.models.config import spellings
from wdrip.models.config.disk import ZONES_WITHOUT_ENCRYPTION, Disk
from wdrip.models.config.existing_vpc import ExistingVpc
from wdrip.models.config.fields import must_match
from wdrip.models.config.network import Cidr
from wdrip.models.config.tags import MAX_CLUSTER_TAGS, find_cluster_tag_problem

MAX_SECURITY_GROUPS = 4
"""A machine can be in five security groups, and one is the cluster's own."""

_VPC_PREFIXES = range(8, 25)
"""A VPC is /8 to /28; below /24 there is no room for a vSwitch per zone."""


_Region = Annotated[
    str,
    must_match(patterns.REGION_OR_ZONE, "is not a region id", "write one such as cn-hangzhou"),
    spellings.REGION,
]
_Zone = Annotated[
    str, must_match(patterns.REGION_OR_ZONE, "is not a zone id", "write one such as cn-hangzhou-k")
]


_KeyPair = Annotated[
    str,
    must_match(
        r"[^\W\d_][\w.:-]{1,127}", "is not the name of a key pair", "write its name in ECS, not the key"
    ),
]
_SecurityGroup = Annotated[
    str,
    must_match(r"sg-[a-z0-9]{1,60}", "is not the id of a security group", "write one such as sg-bp1a2b3c4d"),
]
_ResourceGroup = Annotated[
    str,
    must_match(
        r"rg-[A-Za-z0-9]{1,60}", "is not the id of a resource group", "write one such as rg-acfm1a2b3c"
    ),
]


class Iaas(StoredDocument):
    """The machines and where they run."""

    worker_count: Annotated[StrictInt, Field(ge=0, le=5000)] = Field(
        default=0,
        alias="workerCount",
        description="0 or 1. With either, wdrip creates only the master and the empty node pool "
        "`default-nodepool`; raise a node pool's desiredCapacity to add workers.",
    )
    image: Annotated[
        str,
        must_match(
            patterns.IMAGE, "is not an image id", "choose one that the ECS call `DescribeImages` lists"
        ),
    ] = Field(description="[Image](docs/reference/machines/images.md) id, or a family (`acs:…`).")
    disk: Disk = Field(description="System disk of every machine.")
    etcd_disk: Disk | None = Field(
        default=None,
        alias="etcdDisk",
        description="A separate disk for etcd on every master.",
    )
    encrypt_disks: Annotated[bool, Strict()] | None = Field(
        default=None,
        alias="encryptDisks",
        description="[Encrypt](docs/reference/machines/disks.md#encryption) each disk of the masters and the "
        "pools that does not set `encrypted`, where ECS can. On for a new cluster.",
    )
    region: _Region = Field(description="Region id, e.g. `cn-hangzhou`.")
    zoneid: _Zone = Field(description="Zone of the first master, e.g. `cn-hangzhou-k`.")
    zones: list[_Zone] = Field(
        default_factory=list,
        description="Additional zones over which later masters are spread; each gets its own vSwitch.",
    )
    instance: Annotated[
        str, must_match(patterns.INSTANCE_TYPE, "is not an instance type", "write one such as ecs.c6.xlarge")
    ] = Field(description="Instance type of the masters, e.g. `ecs.c6.xlarge`.")
    vpccidr: Cidr = Field(
        default=IPv4Network("192.168.0.0/16"),
        description="Range of the VPC; pods and services must not overlap it. With `vpc` it is required, and "
        "may be a part of the VPC that contains the vSwitches. "
        "Its addresses can reach all the machines' ports.",
    )
    vpc: ExistingVpc | None = None
    deployment_set: Annotated[bool, Strict()] = Field(
        default=False,
        alias="deploymentSet",
        description="Put the masters into a deployment set, so that no two share a physical server.",
    )
    metadata_tokens: Annotated[str, OneOf(("optional", "required"))] = Field(
        default="optional",
        alias="metadataTokens",
        description="`required`: the machines' metadata service answers only requests with a token.",
    )
    key_pair_name: _KeyPair | None = Field(
        default=None,
        alias="keyPairName",
        description="ECS key pair for SSH logins to the machines.",
    )
    security_group_ids: list[_SecurityGroup] = Field(
        default_factory=list,
        alias="securityGroupIds",
        max_length=MAX_SECURITY_GROUPS,
        description="Additional security groups of the machines: up to four basic groups of their VPC.",
    )
    resource_group_id: _ResourceGroup | None = Field(
        default=None,
        alias="resourceGroupId",
        description="Resource group of the stack, its resources and the machines.",
    )
    tags: dict[str, str] = Field(
        default_factory=dict,
        max_length=MAX_CLUSTER_TAGS,
        description="Up to ten tags for the stack, its resources, the machines and their disks.",
    )

    @property
    def disks_by_field(self) -> dict[str, Disk]:
        """The disks of a master, by their path in the configuration file."""
        return {"iaas.disk": self.disk} | ({"iaas.etcdDisk": self.etcd_disk} if self.etcd_disk else {})

    def system_disk(self, own: Disk | None = None, zone: str = "") -> Disk:
        """Return the system disk to order in a zone, with `encrypted` decided. own: a pool's own disk."""
        disk = own or self.disk
        # Other categories are encrypted only if the image is.
        return self._decide_encryption(
            disk, disk.type == "cloud_essd" and zone not in ZONES_WITHOUT_ENCRYPTION
        )

    def data_disk(self, disk: Disk) -> Disk:
        """Return a disk for etcd or for a pool's data, with `encrypted` decided."""
        return self._decide_encryption(disk, can_encrypt=True)

    def _decide_encryption(self, disk: Disk, can_encrypt: bool) -> Disk:
        if disk.encrypted is not None:
            return disk
        return disk.model_copy(update={"encrypted": bool(self.encrypt_disks) and can_encrypt})

    @property
    def all_zones(self) -> tuple[str, ...]:
        """Every zone with a vSwitch, starting with the zone of the first master."""
        return tuple(dict.fromkeys((self.zoneid, *self.zones)))

    @model_validator(mode="before")
    @classmethod
    def _reject_spot(cls, document: Any) -> Any:
        if isinstance(document, dict) and "spot" in document:
            problem = "masters cannot be spot instances, because ECS may reclaim them all at once"
            raise field_error(problem, "remove it, and set spec.infra.spot in a NodePool", "spot")
        return document

    @model_validator(mode="after")
    def _validate(self) -> Self:
        for field, zone in (("zoneid", self.zoneid), *(("zones", zone) for zone in self.zones)):
            if not zone.startswith(self.region):
                raise field_error(
                    f"{zone} is not in region {self.region}", "choose a zone of that region", field
                )
        if not cidrs.is_vpc_space(self.vpccidr) or self.vpccidr.prefixlen not in _VPC_PREFIXES:
            raise field_error(
                f"a VPC cannot have the range {self.vpccidr}",
                "choose one inside 10.0.0.0/8, 172.16.0.0/12 or 192.168.0.0/16, at least a /24",
                "vpccidr",
            )
        if self.vpc is not None:
            self.vpc.require_fit(self.all_zones, has_range="vpccidr" in self.model_fields_set)
        return self

    @model_validator(mode="after")
    def _validate_disks_and_tags(self) -> Self:
        for field, disk in self.disks_by_field.items():
            if error := disk.find_problem():
                raise field_error(error.problem, error.remedy, f"{field.removeprefix('iaas.')}.{error.field}")
        if problem := find_cluster_tag_problem(self.tags):
            raise field_error(problem, "choose another key or value", "tags")
        return self
