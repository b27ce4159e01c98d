"""What the cloud offers: accounts, regions, images, instance types, addresses, ports, limits.

The example cluster configuration works with the defaults; a YAML file overrides single keys. Names are
those of the YAML file in camelCase.
"""

import ipaddress
from pathlib import Path
from typing import Any, Literal

import yaml
from pydantic import BaseModel, ConfigDict, Field, ValidationError, field_validator
from pydantic.alias_generators import to_camel


class ConfigError(Exception):
    """The configuration is invalid; the message names the key."""


class _Section(BaseModel):
    model_config = ConfigDict(extra="forbid", alias_generator=to_camel, populate_by_name=True, frozen=True)


class AccountConfig(_Section):
    """One more account in addition to the generated one, e.g. to own foreign buckets in tests."""

    account_id: str = Field(pattern=r"[0-9]{16}")
    access_key_id: str = Field(min_length=16)
    access_key_secret: str = Field(min_length=16)


class Region(_Section):
    id: str
    zones: tuple[str, ...]
    zones_without_nat: tuple[str, ...] = ()
    zones_without_clb: tuple[str, ...] = ()


class VirtualSystem(_Section):
    """How the virtual machines of an image are set up."""

    network: Literal["networkd", "NetworkManager"] = "networkd"
    cgroup_version: Literal[1, 2] = 2
    data_disks: Literal["virtio", "nvme"] = "virtio"


class Image(_Section):
    """A machine image. Its machines boot from the directory `rootfs`; None for the prepared image."""

    id: str
    family: str
    os_name: str
    size_gib: int = 20
    architecture: str = "x86_64"
    rootfs: Path | None = None
    virtual: VirtualSystem | None = None
    """If set, the machines are virtual machines instead of containers, and `rootfs` does not apply."""


class InstanceType(_Section):
    """An instance type; memory in GiB. Sizes as in the published instance family tables."""

    id: str
    cores: int
    memory_gib: float
    architecture: str = "X86"
    gpus: int = 0
    gpu: str = ""
    """The GPU model, e.g. `NVIDIA T4`."""

    @property
    def family(self) -> str:
        """`ecs.c6` of `ecs.c6.xlarge`."""
        return self.id.rsplit(".", 1)[0]


class Ports(_Section):
    """TCP ports on loopback. 0 means any free port, which is then reused at later starts."""

    ecs: int = 0
    ros: int = 0
    oss: int = 0
    admin: int = 0


class Limits(_Section):
    """Quotas of the account. `stock` limits the machines of an instance type in a zone."""

    instances: int = 50
    stock: dict[str, int] = Field(default_factory=dict)
    stacks: int = 200


def _compute_types(generation: str) -> tuple[InstanceType, ...]:
    # Family c (compute): 1 core to 2 GiB; large has 2 cores and each size doubles.
    sizes = {"large": 2, "xlarge": 4, "2xlarge": 8, "3xlarge": 12, "4xlarge": 16}
    return tuple(
        InstanceType(id=f"ecs.{generation}.{size}", cores=cores, memory_gib=cores * 2)
        for size, cores in sizes.items()
    )


def _general_types(generation: str) -> tuple[InstanceType, ...]:
    # Family g (general purpose): 1 core to 4 GiB.
    sizes = {"large": 2, "xlarge": 4, "2xlarge": 8, "4xlarge": 16}
    return tuple(
        InstanceType(id=f"ecs.{generation}.{size}", cores=cores, memory_gib=cores * 4)
        for size, cores in sizes.items()
    )


_REGIONS = (
    Region(id="cn-hangzhou", zones=tuple(f"cn-hangzhou-{letter}" for letter in "bfghijk")),
    Region(id="cn-beijing", zones=tuple(f"cn-beijing-{letter}" for letter in "fghijkl")),
)
_IMAGES = (
    Image(
        id="centos_7_9_x64_20G_alibase_20210623.vhd", family="acs:centos_7_9_x64", os_name="CentOS  7.9 64位"
    ),
    Image(
        id="aliyun_3_x64_20G_alibase_20250629.vhd",
        family="acs:alibaba_cloud_linux_3_2104_lts_x64",
        os_name="Alibaba Cloud Linux  3.2104 LTS 64位",
    ),
    Image(
        id="aliyun_3_x64_20G_alibase_20260513.vhd",
        family="acs:alibaba_cloud_linux_3_2104_lts_x64",
        os_name="Alibaba Cloud Linux  3.2104 LTS 64位",
    ),
    Image(
        id="aliyun_3_x64_20G_container_optimized_alibase_20260828.vhd",
        family="acs:alibaba_cloud_linux_3_2104_x64_container_optimized",
        os_name="Alibaba Cloud Linux  3.2104 LTS 64位 容器优化版",
    ),
    Image(id="vm_networkd_cgroup2", family="vm_networkd", os_name="Debian  12 64位", virtual=VirtualSystem()),
    Image(
        id="vm_networkmanager_cgroup1",
        family="vm_networkmanager",
        os_name="Debian  12 64位",
        virtual=VirtualSystem(network="NetworkManager", cgroup_version=1, data_disks="nvme"),
    ),
)


class Config(_Section):
    account_id: str = Field(default="1470000000000001", pattern=r"[0-9]{16}")
    accounts: tuple[AccountConfig, ...] = ()
    regions: tuple[Region, ...] = _REGIONS
    images: tuple[Image, ...] = _IMAGES
    instance_types: tuple[InstanceType, ...] = (
        *_compute_types("c6"),
        *_compute_types("c7"),
        *_general_types("g6"),
        *_general_types("g7"),
        InstanceType(id="ecs.gn6i-c4g1.xlarge", cores=4, memory_gib=15, gpus=1, gpu="NVIDIA T4"),
    )
    disk_categories: tuple[str, ...] = ("cloud_essd", "cloud_ssd", "cloud_efficiency")
    elastic_range: str = "127.47.0.0/16"
    ports: Ports = Ports()
    limits: Limits = Limits()

    @field_validator("elastic_range")
    @classmethod
    def _loopback_only(cls, value: str) -> str:
        if not ipaddress.IPv4Network(value).is_loopback:
            raise ValueError("elastic addresses must be in 127.0.0.0/8")
        return value

    def region(self, region_id: str) -> Region | None:
        return next((region for region in self.regions if region.id == region_id), None)


def load_config(path: Path | None) -> Config:
    """Return the defaults, overridden by the YAML file if one is given. Raises ConfigError."""
    if path is None:
        return Config()
    try:
        loaded: Any = yaml.safe_load(path.read_text(encoding="utf-8"))
        return Config.model_validate({} if loaded is None else loaded)
    except OSError as error:
        raise ConfigError(f"{path}: cannot be read: {error.strerror}") from error
    except yaml.YAMLError as error:
        raise ConfigError(f"{path}: is not YAML: {error}") from error
    except ValidationError as error:
        first = error.errors()[0]
        key = ".".join(str(part) for part in first["loc"]) or "the file"
        raise ConfigError(f"{path}: {key}: {first['msg']}") from error
