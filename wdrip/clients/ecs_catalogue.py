"""The zones, images and instance types that ECS offers."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from time import monotonic
from typing import Any

from wdrip.clients.alibaba import EcsSdk, sdk_list
from wdrip.clients.errors import NotFoundError
from wdrip.models.config.provider import Provider

_TYPES_PAGE_SIZE = 1600
"""Maximum of instance types per page (DescribeInstanceTypes, MaxResults)."""

CATALOGUE_SECONDS = 3600
"""How long the list of instance types is cached. It says nothing about stock, and rarely grows."""


@dataclass(frozen=True)
class Zone:
    """A zone of the region, with the instance and disk types that it offers."""

    zone_id: str
    instance_types: frozenset[str]
    disk_types: frozenset[str]


@dataclass(frozen=True)
class Image:
    image_id: str
    name: str
    status: str
    """`Available` when machines can be made from it."""
    size: int
    """GiB; a system disk cannot be smaller."""
    family: str = ""


@dataclass(frozen=True)
class InstanceType:
    type_id: str
    cpu: int
    """Cores."""
    memory: float
    """GiB."""
    architecture: str = ""
    """`X86` or `ARM`; empty when ECS does not say."""
    gpus: int = 0
    """Number of NVIDIA GPUs."""
    has_jumbo_frames: bool = False


class CatalogueClient(EcsSdk):
    """The calls of `EcsClient` that read what a region offers."""

    def __init__(self, provider: Provider) -> None:
        super().__init__(provider)
        self._types: dict[str, InstanceType] = {}
        """Every type that was read, by name. A type never changes."""
        self._catalogue: tuple[float, list[InstanceType]] | None = None
        """The expiry time of the cached list of instance types, and that list."""

    def zones(self) -> list[Zone]:
        """Return the region's zones. Raises NotFoundError when there is no such region."""
        request = self._models.DescribeZonesRequest(
            region_id=self._region, instance_charge_type="PostPaid", verbose=True
        )
        body = self._call(self._ecs.describe_zones, request, f"list the zones of region {self._region}")
        return [
            Zone(
                zone_id=zone.zone_id,
                instance_types=frozenset(sdk_list(zone.available_instance_types, "instance_types")),
                disk_types=frozenset(sdk_list(zone.available_disk_categories, "disk_categories")),
            )
            for zone in sdk_list(body.zones, "zone")
        ]

    def image(self, image_id: str) -> Image | None:
        """Return the image with this id, or a family's newest; None if this region has none."""
        if is_image_family(image_id):
            request = self._models.DescribeImageFromFamilyRequest(
                region_id=self._region, image_family=image_id
            )
            image = self._call(self._ecs.describe_image_from_family, request, f"look up {image_id}").image
            return _parse_image(image) if image and image.image_id else None
        request = self._models.DescribeImagesRequest(
            region_id=self._region, image_id=image_id, show_expired=True
        )
        body = self._call(self._ecs.describe_images, request, f"look up image {image_id}")
        return next(map(_parse_image, sdk_list(body.images, "image")), None)

    def instance_type(self, type_id: str) -> InstanceType | None:
        """Return the instance type of this name; None if ECS does not know it."""
        if type_id in self._types:
            return self._types[type_id]
        request = self._models.DescribeInstanceTypesRequest(instance_types=[type_id])
        try:
            body = self._call(self._ecs.describe_instance_types, request, f"look up instance type {type_id}")
        except NotFoundError:
            return None
        for instance_type in map(_parse_instance_type, sdk_list(body.instance_types, "instance_type")):
            self._types[instance_type.type_id] = instance_type
        return self._types.get(type_id)

    def instance_types(self) -> list[InstanceType]:
        """Return all instance types. The list is cached for `CATALOGUE_SECONDS`."""
        if self._catalogue is not None:
            expires_at, cached = self._catalogue
            if monotonic() < expires_at:
                return list(cached)
        types = self._list_instance_types()
        if types:
            self._types.update({entry.type_id: entry for entry in types})
            self._catalogue = (monotonic() + CATALOGUE_SECONDS, types)
        return list(types)

    def _list_instance_types(self) -> list[InstanceType]:
        request = self._models.DescribeInstanceTypesRequest(max_results=_TYPES_PAGE_SIZE)
        return [
            _parse_instance_type(entry)
            for page in self._pages(self._ecs.describe_instance_types, request, "list the instance types")
            for entry in sdk_list(page.instance_types, "instance_type")
        ]

    def _pages(self, operation: Callable[[Any], Any], request: Any, action: str) -> Iterator[Any]:
        """Yield the body of each page of a list."""
        while True:
            page = self._call(operation, request, action)
            yield page
            if not page.next_token:
                return
            request.next_token = page.next_token


def is_image_family(image: str) -> bool:
    """True if `image` names a family of Alibaba's public images, and not one image."""
    return image.startswith("acs:")


def _parse_image(entry: Any) -> Image:
    return Image(
        entry.image_id, entry.image_name or "", entry.status or "", entry.size or 0, entry.image_family or ""
    )


def _parse_instance_type(entry: Any) -> InstanceType:
    # Count only NVIDIA GPUs. The only other vendor is AMD, e.g. `AMD S7150`.
    is_amd = "AMD" in (entry.gpuspec or "")
    return InstanceType(
        entry.instance_type_id,
        entry.cpu_core_count,
        entry.memory_size,
        entry.cpu_architecture or "",
        0 if is_amd else entry.gpuamount or 0,
        bool(entry.jumbo_frame_support),
    )
