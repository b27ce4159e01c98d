"""The parameters of the disks that are created with a machine."""

from localcloud.core.context import Context
from localcloud.core.errors import ApiError
from localcloud.core.rpc_request import RpcRequest, invalid
from localcloud.network.records import Document

_MAX_DATA_DISKS = 16
_LEVELS = {"PL0": 1, "PL1": 20, "PL2": 461, "PL3": 1261}
"""The smallest ESSD of each performance level, in GiB."""
_SIZES = {
    "cloud_essd": (1, 65536),
    "cloud_auto": (1, 65536),
    "cloud_essd_entry": (10, 32768),
    "cloud": (5, 2000),
}
_USUAL_SIZES = (20, 32768)


def parse_data_disks(request: RpcRequest, context: Context) -> list[Document]:
    """Return `DataDisk.N` with the field names of DescribeDisks. Raises InvalidDataDisk* (400)."""
    count = len(request.records("DataDisk", ()))
    if count > _MAX_DATA_DISKS:
        raise invalid("DataDisk", f"takes at most {_MAX_DATA_DISKS} values")
    return [_parse_data_disk(request, context, f"DataDisk.{number}.") for number in range(1, count + 1)]


def _parse_data_disk(request: RpcRequest, context: Context, prefix: str) -> Document:
    category, size = request.string(f"{prefix}Category", "cloud_efficiency"), request.integer(f"{prefix}Size")
    if category not in context.config.disk_categories:
        raise ApiError(400, "InvalidDataDiskCategory.ValueNotSupported", f"{prefix}Category is not sold.")
    least, most = _SIZES.get(category, _USUAL_SIZES)
    if not least <= size <= most:
        raise ApiError(
            400, "InvalidDataDiskSize.ValueNotSupported", f"{prefix}Size must be {least} to {most}."
        )
    if request.string(f"{prefix}DeleteWithInstance", "true").lower() != "true":
        raise invalid(f"{prefix}DeleteWithInstance", "is only emulated as true")
    return {
        "Type": "data",
        "Description": request.string(f"{prefix}Description", pattern=r"(?!https?://).{2,256}"),
        **parse_disk(request, context, prefix, category, size),
    }


def parse_disk(request: RpcRequest, context: Context, prefix: str, category: str, size: int) -> Document:
    """Return a disk of this category and size, with the performance level and encryption below `prefix`."""
    is_essd = category == "cloud_essd"
    level = request.string(f"{prefix}PerformanceLevel", "PL1" if is_essd else "", choices=_LEVELS)
    if level and not is_essd:
        raise invalid(f"{prefix}PerformanceLevel", f"is not supported by {category}")
    if size < _LEVELS.get(level, 0):
        code = f"Invalid{prefix.partition('.')[0]}Size.ValueNotSupported"
        raise ApiError(400, code, f"{prefix}Size is too small for {level}.")
    return {
        "Category": category,
        "Size": size,
        "PerformanceLevel": level,
        **parse_encryption(request, context, prefix),
    }


def parse_encryption(request: RpcRequest, context: Context, prefix: str = "") -> Document:
    """Return `Encrypted` and `KMSKeyId`. Raises InvalidParameter.EncryptedIllegal and .KMSKeyId.*."""
    encrypted, key = request.boolean(f"{prefix}Encrypted"), request.string(f"{prefix}KMSKeyId")
    state = context.accounts.state.kms_keys.get(key)
    if key and not encrypted:
        raise ApiError(400, "InvalidParameter.EncryptedIllegal", "Encrypted must be true with a KMSKeyId.")
    if key and state is None:
        raise ApiError(404, "InvalidParameter.KMSKeyId.NotFound", "The specified KMSKeyId does not exist.")
    if key and state != "Enabled":
        raise ApiError(403, "InvalidParameter.KMSKeyId.CMKNotEnabled", "The key needs to be enabled.")
    return {"Encrypted": encrypted, "KMSKeyId": key}
