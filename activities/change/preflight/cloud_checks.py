"""Applies the checks of a create to a change: what the cloud offers, the packages, stock and quota."""

from collections.abc import Iterable, Iterator

from activities.change.preflight.reads import Reads
from activities.create import checklist
from activities.create.checklist import require_arguments
from activities.store.packages import has_package, read_package_index, read_pinned_hashes
from activities.support.clients import Clients
from wdrip.errors import InvalidInput
from wdrip.models.change.findings import Finding, Status
from wdrip.models.config.optional_addon import enabled_addons
from wdrip.planning.change.preflight import health
from wdrip.planning.change.preflight.nodes import surges
from wdrip.planning.change.preflight.scope import Scope
from wdrip.planning.create.images import require_image_runs, why_pool_image_fails
from wdrip.planning.create.optional_addons import require_addons
from wdrip.planning.pools.outdated import why_no_spec_tag
from wdrip.planning.pools.spec import find_spec_problems
from wdrip.store.keys.package_hashes import require_trusted


def require_valid_target(clients: Clients, scope: Scope) -> None:
    """Raise InvalidInput if a create would refuse what the change alters. The rest is not judged."""
    record, old, new = scope.record, scope.record.config, scope.target
    candidate = _candidate(clients, scope)
    if new.iaas != old.iaas:
        checklist.check_machine(candidate)
    if new.iaas != old.iaas or scope.packages:
        require_image_runs(new)
    if (new.iaas, new.api_endpoint, new.runtime.registries) != (
        old.iaas,
        old.api_endpoint,
        old.runtime.registries,
    ):
        checklist.check_network(candidate)
    if not scope.packages and (new.kubernetes, new.addons) == (old.kubernetes, old.addons):
        return
    bucket = candidate.bucket
    # New masters also need the add-on images of the versions that run.
    present = (record.software, record.worker_software) if scope.packages else ()
    for package in (*scope.packages, *filter(None, present)):
        if not has_package(bucket, package):
            remedy = f"run `wdrip build --kubernetes {package.versions.kubernetes} --upload`"
            raise InvalidInput(
                "package", f"the upgrade needs oss://{bucket.name}/{package.key}, which is missing", remedy
            )
    index = read_package_index(bucket)
    require_addons(new, scope.version, [addon.name for addon in index.addons])
    addons = [index.addon(addon.package) for addon in enabled_addons(new.addons)]
    pinned = read_pinned_hashes(clients, record) or ()
    require_trusted(candidate.provider, bucket, [*scope.packages, *addons], pinned, record.software)
    for package in scope.packages or [record.software or index.named(record.package)]:
        require_arguments(new, bucket, package)


def check_pool_images(reads: Reads) -> Iterator[Finding]:
    for pool in reads.replaced_pools():
        image = pool.spec.infra.image_id
        if finding := why_pool_image_fails(reads.scope.target, image):
            yield finding.in_pool(pool.name)
        elif image and reads.ecs.image(image) is None:
            yield Finding(f"the image {image} no longer exists", "change spec.infra.imageId").in_pool(
                pool.name
            )


def check_pool_specs(reads: Reads) -> Iterator[Finding]:
    """Find the pools that could not launch replacements because their spec is invalid."""
    zones, version = tuple(reads.scope.target.iaas.all_zones), reads.scope.version
    for pool in reads.replaced_pools():
        findings = why_no_spec_tag(pool), *find_spec_problems(pool.spec, zones, version)
        yield from (finding.in_pool(pool.name) for finding in findings if finding)


def check_master_stock(reads: Reads) -> Iterator[Finding]:
    candidate = _candidate(reads.clients, reads.scope)
    try:
        for check in (checklist.check_machine, checklist.check_stock, checklist.check_fit):
            for warning in check(candidate).warnings:
                yield Finding(warning, "choose another instance type, or try later", Status.WARNING)
    except InvalidInput as error:
        yield Finding.of_error(error)


def check_pool_stock(reads: Reads) -> Iterator[Finding]:
    for pool in reads.replaced_pools():
        try:
            reads.new_instance_type(pool.name)
        except InvalidInput as error:
            yield Finding.of_error(error).in_pool(pool.name)


def check_quota(reads: Reads) -> Iterable[Finding]:
    """A pool can go on with room for one machine, however large its surge is."""
    limits = reads.clients.account(reads.record.provider).limits()
    if limits.max_vcpus is None or limits.used_vcpus is None:
        raise checklist.NotCheckedError("ECS does not report the quota of vCPUs")
    vcpus = {kind.type_id: kind.cpu for kind in reads.instance_types().values()}
    needs = {}
    if reads.scope.replaces_masters:
        new = vcpus.get(reads.scope.target.iaas.instance, checklist.MIN_MASTER_VCPUS)
        old = [vcpus.get(master.instance_type, new) for master in reads.masters()]
        needs["the masters"] = health.count_master_vcpus(new, old)
    yield from health.check_quota(needs, limits.used_vcpus, limits.max_vcpus)
    sizes = {machine.node_pool: vcpus.get(machine.instance_type, 0) for machine in reads.machines()}
    surging = [pool.name for pool in reads.replaced_pools() if surges(pool.spec)]
    needs = {f"NodePool {name}": sizes.get(name, 0) for name in surging}
    yield from health.check_quota(needs, limits.used_vcpus, limits.max_vcpus)


def _candidate(clients: Clients, scope: Scope) -> checklist.Candidate:
    return checklist.Candidate(scope.target, clients.provider(scope.record.provider), clients)
