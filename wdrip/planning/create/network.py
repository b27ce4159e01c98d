"""Divides a new VPC's address range among vSwitches, and checks that an existing VPC fits a configuration."""

from collections.abc import Iterator, Mapping, Sequence
from ipaddress import IPv4Network
from typing import Protocol

from wdrip.errors import InvalidInput
from wdrip.models.base.cidrs import find_free_range
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.existing_vpc import ExistingVpc

FIRST_ZONE_ADDRESSES = 3
"""One address each for the load balancer, the first master, and a recovery's new master."""

VSWITCH_PREFIX = 20
"""4,093 addresses per vSwitch, if the VPC is large enough."""

MAX_ZONES = 8
"""Room is reserved for this many zones, so that adding a zone later never moves an existing vSwitch."""


class VSwitchFacts(Protocol):
    """A vSwitch as the cloud describes it."""

    @property
    def vpc_id(self) -> str: ...

    @property
    def zone_id(self) -> str: ...

    @property
    def range(self) -> IPv4Network: ...

    @property
    def free_addresses(self) -> int: ...


def list_problems(
    config: ClusterConfig,
    vpc: ExistingVpc,
    ranges: Sequence[IPv4Network] | None,
    vswitches: Mapping[str, VSwitchFacts | None],
) -> list[InvalidInput]:
    """Return every reason why the cluster cannot use this VPC.

    ranges: the VPC's CIDR blocks; None if the VPC does not exist.
    vswitches: by id; None for one that does not exist.
    """
    if ranges is None:
        problem = f"the account has no VPC {vpc.id} in {config.iaas.region}"
        return [InvalidInput("iaas.vpc.id", problem, "choose one that `aliyun vpc DescribeVpcs` lists")]
    problems = list(_list_overlaps(config, vpc, ranges))
    cidr = config.iaas.vpccidr
    is_inside = any(cidr.subnet_of(block) for block in ranges)
    if not is_inside:
        problem = f"{cidr} is not a range of {vpc.id}, nor inside one"
        problems.append(InvalidInput("iaas.vpccidr", problem, f"write {' or '.join(map(str, ranges))}"))
    for zone, vswitch_id in vpc.vswitches.items():
        vswitch = vswitches[vswitch_id]
        if error := _find_vswitch_problem(config, vpc, zone, vswitch):
            problems.append(error)
        elif vswitch and is_inside and not vswitch.range.subnet_of(cidr):
            problem = f"{cidr} does not contain {vswitch.range} of {vswitch_id}"
            problems.append(
                InvalidInput("iaas.vpccidr", problem, "write a range that contains every vSwitch")
            )
    return problems


def _list_overlaps(
    config: ClusterConfig, vpc: ExistingVpc, ranges: Sequence[IPv4Network]
) -> Iterator[InvalidInput]:
    """Report pod and Service ranges that overlap the VPC's. Pods could not reach the machines there."""
    pods, services = config.network.podcidr, config.network.svccidr
    taken = [*ranges, pods, services]
    for field, cidr in (("podcidr", pods), ("svccidr", services)):
        if block := next((block for block in ranges if block.overlaps(cidr)), None):
            free = find_free_range(cidr.prefixlen, taken)
            if free:
                # Do not suggest the same range for pods and Services.
                taken.append(free)
            remedy = f"choose another range, such as {free}" if free else "choose a smaller range"
            yield InvalidInput(f"network.{field}", f"{cidr} overlaps {block} of {vpc.id}", remedy)


def _find_vswitch_problem(
    config: ClusterConfig, vpc: ExistingVpc, zone: str, vswitch: VSwitchFacts | None
) -> InvalidInput | None:
    field, name = f"iaas.vpc.vswitches.{zone}", vpc.vswitches[zone]
    choose = f"choose one that `aliyun vpc DescribeVSwitches --VpcId {vpc.id} --ZoneId {zone}` lists"
    if vswitch is None:
        return InvalidInput(field, f"the account has no vSwitch {name} in {config.iaas.region}", choose)
    if vswitch.vpc_id != vpc.id:
        return InvalidInput(field, f"{name} belongs to {vswitch.vpc_id}, not to {vpc.id}", choose)
    if vswitch.zone_id != zone:
        return InvalidInput(field, f"{name} is in zone {vswitch.zone_id}", choose)
    needed = FIRST_ZONE_ADDRESSES if zone == config.iaas.zoneid else 1
    if vswitch.free_addresses < needed:
        problem = f"{name} has too few free addresses: {vswitch.free_addresses}, but needs {needed}"
        return InvalidInput(field, problem, "release addresses in it, or choose another vSwitch")
    return None


def vswitch_ranges(vpc: IPv4Network, zones: Sequence[str]) -> dict[str, IPv4Network]:
    """Return each zone's range. Appending a zone changes no earlier range. Raises ValueError for too many."""
    if len(zones) > MAX_ZONES:
        raise ValueError(f"{len(zones)} zones; at most {MAX_ZONES} have room in a VPC")
    zone_bits = (MAX_ZONES - 1).bit_length()
    prefix = max(VSWITCH_PREFIX, vpc.prefixlen + zone_bits)
    return dict(zip(zones, vpc.subnets(new_prefix=prefix), strict=False))
