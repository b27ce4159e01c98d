"""Checks a cluster's configuration against the cloud, without changing anything.

`wdrip create`, the Temporal worker and `wdrip doctor` all run `CREATE_CHECKS`, each with its own credentials.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property
from ipaddress import IPv4Network

from cryptography import x509

from activities.machine.references import has_references, require_references
from activities.store.packages import read_manifest, read_package_index
from activities.support.clients import Clients
from wdrip import names
from wdrip.clients.account import AccountLimits
from wdrip.clients.ecs import EcsClient
from wdrip.clients.ecs_catalogue import is_image_family
from wdrip.clients.errors import ForbiddenError, NotFoundError
from wdrip.clients.oss import Bucket
from wdrip.clients.vpc import VpcClient
from wdrip.errors import InvalidInput, PermanentError, SeveralInvalid, WdripError
from wdrip.infrastructure.template import stack_template
from wdrip.models.base.version import minor
from wdrip.models.change_state.findings import Finding
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.optional_addon import NETWORK_POLICY, list_addon_packages
from wdrip.models.config.provider import Provider
from wdrip.models.package import PackageEntry
from wdrip.planning.create import arguments, availability
from wdrip.planning.create.images import require_image_runs
from wdrip.planning.create.network import list_problems
from wdrip.planning.create.optional_addons import require_addons
from wdrip.planning.create.proxy_modes import list_create_warnings
from wdrip.planning.create.versions import BUILT_MINORS, PackageChoice, choose_package
from wdrip.store.keys.package_hashes import require_trusted

MIN_MASTER_VCPUS = 2
"""kubeadm's requirement."""


class NotCheckedError(WdripError):
    """The cloud's answer does not show whether the check would pass."""


@dataclass
class Candidate:
    """A cluster that does not exist yet, and the clients with which to check it."""

    config: ClusterConfig
    provider: Provider
    clients: Clients

    @property
    def bucket(self) -> Bucket:
        return self.clients.bucket(self.provider.key)

    @property
    def ecs(self) -> EcsClient:
        return self.clients.ecs(self.provider.key)

    @cached_property
    def image_id(self) -> str:
        """`iaas.image`, or the newest image if that is a family."""
        image = self.config.iaas.image
        newest = self.ecs.image(image) if is_image_family(image) else None
        return newest.image_id if newest else image

    @cached_property
    def software(self) -> PackageChoice:
        return require_software(self.config, self.provider, self.bucket)


@dataclass(frozen=True)
class Check:
    name: str
    run: Callable[[Candidate], Finding]
    """Raises InvalidInput if the create cannot succeed."""
    needs: str = "credentials"
    """The name of an earlier check. If that one fails, `wdrip doctor` skips this one."""
    in_command: bool = True
    """True if `wdrip create` runs it before the worker does, so that a typo starts no workflow."""
    optional: bool = False
    """True if a create continues when this check cannot run, e.g. under an older RAM policy."""


def check_name(candidate: Candidate) -> Finding:
    _require_unused_name(candidate.config.clusterid, candidate.bucket)
    return Finding.passed(f"the bucket has no cluster {candidate.config.clusterid}")


def check_machine(candidate: Candidate) -> Finding:
    iaas = candidate.config.iaas
    require_offered(candidate.config, candidate.provider, candidate.ecs)
    return Finding.passed(f"ECS offers the type, disk and image in {', '.join(iaas.all_zones)}")


def check_image(candidate: Candidate) -> Finding:
    if minor(candidate.config.kubernetes.version) > minor(BUILT_MINORS[-1]):
        # The version is probably mistyped, which `check_package` reports.
        return Finding.passed(
            "wdrip does not know this version's OS requirements; it will check the first machine"
        )
    summary = require_image_runs(candidate.config)
    requested = candidate.config.iaas.image
    notes = [f"image {requested} is {candidate.image_id}"] if candidate.image_id != requested else []
    return Finding.passed(summary, notes)


def check_package(candidate: Candidate) -> Finding:
    package = candidate.software.package
    warnings = list_create_warnings(candidate.config.network.mode, package.versions.kubernetes)
    return Finding.passed(package.name, [*candidate.software.notes, *warnings])


def check_network(candidate: Candidate) -> Finding:
    config = candidate.config
    require_registries(config)
    _require_routable_sources(config)
    notes = require_vpc(config, lambda: candidate.clients.vpc(candidate.provider.key))
    return Finding.passed(
        f"fits into {config.iaas.vpc.id}" if config.iaas.vpc else "gets a VPC of its own", notes
    )


def check_references(candidate: Candidate, own_vpc_id: str = "") -> Finding:
    """Check the configured key pair, KMS keys, security groups and resource group.

    own_vpc_id: the cluster's VPC, if the cluster already exists.
    """
    iaas = candidate.config.iaas
    if not has_references(iaas):
        return Finding.passed("the file names no key pair, KMS key or group")
    notes = require_references(candidate.ecs, iaas, iaas.vpc.id if iaas.vpc else own_vpc_id)
    return Finding.passed(
        "some keys or groups could not be looked up" if notes else "the file's keys and groups exist", notes
    )


def check_stack(candidate: Candidate) -> Finding:
    cluster = candidate.config.clusterid
    if candidate.clients.ros(candidate.provider.key).find_stack(names.stack_name(cluster)):
        raise InvalidInput(
            "clusterid",
            f"a ROS stack {cluster} exists, but belongs to no cluster in the bucket",
            "delete the stack in the ROS console, or choose another name",
        )
    return Finding.passed(f"ROS has no stack {names.stack_name(cluster)}")


def check_template(candidate: Candidate) -> Finding:
    try:
        candidate.clients.ros(candidate.provider.key).validate_template(stack_template(candidate.config))
    except (ForbiddenError, InvalidInput):
        raise
    except PermanentError as error:
        remedy = "check that ROS is enabled for the account; if it is, report this as a bug of wdrip"
        raise InvalidInput("template", str(error), remedy) from error
    return Finding.passed("ROS accepts the cluster's template")


def check_zone(candidate: Candidate) -> Finding:
    """Check that the primary zone offers classic load balancers and, if needed, NAT gateways."""
    iaas, clients, key = candidate.config.iaas, candidate.clients, candidate.provider.key
    clb_zones = clients.slb(key).zones()
    availability.require_zone_has("classic load balancers", iaas.zoneid, clb_zones, clb_zones)
    # wdrip creates no NAT gateway in a user's VPC. An empty set means that the cloud did not report any zone.
    nat_zones = None if iaas.vpc else clients.vpc(key).nat_zones()
    if nat_zones:
        availability.require_zone_has("enhanced NAT gateways", iaas.zoneid, nat_zones, nat_zones & clb_zones)
    if not clb_zones or nat_zones == set():
        raise NotCheckedError(f"{'VPC' if clb_zones else 'CLB'} does not report its zones")
    return Finding.passed(f"{iaas.zoneid} has load balancers{' and NAT gateways' if nat_zones else ''}")


def check_stock(candidate: Candidate) -> Finding:
    iaas = candidate.config.iaas
    stock = candidate.clients.offers(candidate.provider.key).stock(iaas.instance)
    if iaas.zoneid not in stock:
        raise NotCheckedError(f"ECS does not report the stock of {iaas.instance} in {iaas.zoneid}")
    warnings = availability.require_stock(candidate.config, stock)
    return Finding.passed(f"{iaas.instance} is in stock in {iaas.zoneid}", warnings)


def check_fit(candidate: Candidate) -> Finding:
    """Check that the instance type supports the image and the type of system disk."""
    config, iaas = candidate.config, candidate.config.iaas
    offers = candidate.clients.offers(candidate.provider.key)
    types = offers.types_of_image(candidate.image_id)
    availability.require_image_fits(config, types)
    disks = offers.system_disks(iaas.instance, iaas.zoneid)
    availability.require_disk_fits(config, iaas.zoneid, disks)
    if not (types and disks):
        raise NotCheckedError(
            f"ECS does not report which {'disks' if types else 'images'} fit {iaas.instance}"
        )
    return Finding.passed(f"{iaas.instance} boots the image from a {iaas.disk.type} disk")


def check_quota(candidate: Candidate) -> Finding:
    instance_type = candidate.ecs.instance_type(candidate.config.iaas.instance)
    limits = candidate.clients.account(candidate.provider.key).limits()
    return check_limits(limits, instance_type.cpu if instance_type else MIN_MASTER_VCPUS)


def check_limits(limits: AccountLimits, vcpus: int) -> Finding:
    """Raise InvalidInput unless the account may buy a machine with this many vCPUs."""
    if limits.verified is False:
        problem = "has not passed the real-name authentication, so it cannot buy machines in mainland China"
        raise InvalidInput("account", problem, "complete it in the Alibaba Cloud console")
    if limits.max_vcpus is None or limits.used_vcpus is None:
        raise NotCheckedError("ECS does not report the quota of vCPUs")
    availability.require_vcpus(vcpus, limits.used_vcpus, limits.max_vcpus)
    return Finding.passed(f"{limits.used_vcpus} of {limits.max_vcpus} pay-as-you-go vCPUs are used")


CREATE_CHECKS = (
    Check("name", check_name, needs="bucket"),
    Check("machine", check_machine),
    # Check the image first, so that nobody builds a package that the image cannot run.
    Check("image", check_image, needs="machine"),
    Check("package", check_package, needs="bucket"),
    Check("network", check_network),
    Check("references", check_references),
    Check("stack", check_stack, needs="name", in_command=False),
    Check("template", check_template, in_command=False, optional=True),
    Check("zone", check_zone, needs="machine", in_command=False, optional=True),
    Check("stock", check_stock, needs="machine", in_command=False, optional=True),
    Check("fit", check_fit, needs="machine", in_command=False, optional=True),
    Check("quota", check_quota, in_command=False, optional=True),
)


def require_all(candidate: Candidate) -> list[str]:
    """Run every check, and raise the first failure. Return notes for the user."""
    notes = list[str]()
    for check in CREATE_CHECKS:
        try:
            notes += check.run(candidate).warnings
        except WdripError as error:
            if isinstance(error, InvalidInput) or not check.optional:
                raise
            notes.append(f"the check `{check.name}` was skipped: {error}")
    return notes


def require_offered(config: ClusterConfig, provider: Provider, ecs: EcsClient) -> None:
    """Raise InvalidInput unless ECS offers the requested instance type, disk and image in these zones."""
    availability.require_region(config, provider.region)
    try:
        zones = ecs.zones()
    except NotFoundError:
        raise InvalidInput(
            "iaas.region", f"there is no region {config.iaas.region}", "write one such as cn-hangzhou"
        ) from None
    availability.require_instance_type(config, ecs.instance_type(config.iaas.instance), zones)
    availability.require_zones(config, zones)
    availability.require_image(config, ecs.image(config.iaas.image))


def _require_unused_name(cluster: str, bucket: Bucket) -> None:
    if bucket.head(names.cluster_key(cluster)) is not None:
        raise InvalidInput(
            "clusterid",
            f"cluster {cluster} already exists in bucket {bucket.name}",
            f"choose another name, or `wdrip delete -n {cluster}` first, "
            "which deletes its machines and their data",
        )


def require_software(config: ClusterConfig, provider: Provider, bucket: Bucket) -> PackageChoice:
    """Choose the package. Raises InvalidInput unless it has the requested versions, arguments and add-ons."""
    index = read_package_index(bucket)
    choice = choose_package(config, index.packages, provider.version_policy)
    available = [addon.name for addon in index.addons]
    has_image = choice.package.has_policy_image or NETWORK_POLICY.package in available
    require_addons(config, choice.package.versions.kubernetes, available, has_policy_image=has_image)
    addons = [index.addon(name) for name in list_addon_packages(config.addons, choice.package)]
    require_trusted(provider, bucket, [choice.package, *addons])
    require_arguments(config, bucket, choice.package)
    return choice


def require_arguments(config: ClusterConfig, bucket: Bucket, package: PackageEntry) -> None:
    """Raise InvalidInput for the first argument or kubelet field that the package lacks."""
    version = f"v{package.versions.kubernetes}"
    known = read_manifest(bucket, package).arguments if config.kubernetes.has_arguments else {}
    arguments.require_arguments(config, version, known)
    arguments.require_kubelet_fields(config, version)


def require_vpc(config: ClusterConfig, connect: Callable[[], VpcClient]) -> list[str]:
    """Raise InvalidInput unless the cluster fits into `iaas.vpc`, if set. Return notes for the user."""
    user_vpc = config.iaas.vpc
    if user_vpc is None:
        return []
    client = connect()
    vpc = client.vpc(user_vpc.id)
    vswitches = {vswitch_id: client.vswitch(vswitch_id) for vswitch_id in user_vpc.vswitches.values()}
    if problems := list_problems(config, user_vpc, vpc.ranges if vpc else None, vswitches):
        raise problems[0] if len(problems) == 1 else SeveralInvalid(problems)
    if vpc and vpc.nat_gateway_ids:
        return []
    return [
        f"{user_vpc.id} has no NAT gateway, and wdrip adds none: without another route, machines cannot pull "
        "images from the internet"
    ]


def _require_routable_sources(config: ClusterConfig) -> None:
    """Raise InvalidInput if an allowed source is in the pods' or Services' range.

    The load balancer keeps the client's address, so a master would send its answers into the cluster. That
    may begin long after the create, when a Node gets that part of the range.
    """
    for source in config.api_endpoint.allowed_sources or ():
        for field, cidr in (("podcidr", config.network.podcidr), ("svccidr", config.network.svccidr)):
            if IPv4Network(source).subnet_of(cidr):
                raise InvalidInput(
                    f"network.{field}",
                    f"{cidr} contains {source} of apiEndpoint.allowedSources, so replies would be misrouted",
                    "choose another range; the cluster's own pods need no entry in the list",
                )


def require_registries(config: ClusterConfig) -> None:
    """Raise InvalidInput if a certificate in `runtime.registries` is damaged."""
    for index, registry in enumerate(config.runtime.registries):
        try:
            if registry.ca:
                x509.load_pem_x509_certificates(registry.ca.encode())
        except ValueError:
            field, remedy = f"runtime.registries[{index}].ca", "copy the whole file below `ca: |`"
            raise InvalidInput(field, "has a damaged certificate", remedy) from None
