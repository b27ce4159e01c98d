"""Checks the cloud account and the bucket: credentials, permissions, quotas, the key and packages."""

import re
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from uuid import UUID

from activities.create.checklist import Candidate, NotCheckedError
from activities.store.packages import read_package_index
from activities.support.clients import Clients
from starters.client.session import list_records
from wdrip import names
from wdrip.clients.bucket_errors import BucketDeniedError
from wdrip.clients.credentials.policy import least_policy, list_missing_actions
from wdrip.clients.errors import ForbiddenError, NotFoundError
from wdrip.clients.oss import Bucket
from wdrip.errors import InvalidInput, PermanentError, TemporaryError, WdripError
from wdrip.infrastructure.template import UPDATED_TYPES, stack_parameters, stack_template
from wdrip.models.base.text import abbreviate_list
from wdrip.models.change_state.findings import Finding
from wdrip.models.config.backup_policy import BackupPolicy, CopyTarget
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.provider import Provider
from wdrip.planning.change.differences import with_safe_defaults
from wdrip.planning.create import availability
from wdrip.security.encryption import lacks_keys
from wdrip.store.keys.index import key_reminders
from wdrip.store.keys.master_key import require_bucket_without_key, require_key
from wdrip.store.public_access import require_private
from wdrip.store.second_copies import second_bucket

_POLICY_REMEDY = "grant the policy that `wdrip doctor --policy` prints"

_GROUP_TEMPLATE = {
    "ROSTemplateFormatVersion": "2015-09-01",
    "Resources": {
        "Group": {"Type": "ALIYUN::ECS::SecurityGroup", "Properties": {"VpcId": f"vpc-{'0' * 20}"}}
    },
}
"""The template to check when no cluster configuration is given. Every stack has a security group."""

_NETWORK_PROBLEM = re.compile(r"VSwitch|SecurityGroup|Vpc|IpAddress|NetworkInterface", re.IGNORECASE)
"""Matches dry-run errors that are caused by a missing or borrowed network, not by the configuration."""


def check_credentials(provider: Provider, clients: Clients) -> Finding:
    try:
        identity = clients.account(provider.key).identity()
    except InvalidInput:
        raise
    except WdripError as error:
        # An access key works without STS, which a company's firewall may block. Test it with ECS instead.
        clients.ecs(provider.key).zones()
        raise NotCheckedError(f"ECS accepts the credentials, but their owner is unknown: {error}") from error
    if identity.kind != "Account":
        return Finding.passed(identity.arn)
    warning = "prefer a RAM user or role with the policy that `wdrip doctor --policy` prints"
    return Finding.passed(f"the root user of account {identity.account_id}", [warning])


def check_permissions(provider: Provider, clients: Clients) -> Finding:
    """Test the read permissions that wdrip needs, by requesting resources that do not exist."""
    ecs, ros = clients.ecs(provider.key), clients.ros(provider.key)
    machine, stack = f"i-{'0' * 20}", str(UUID(int=0))
    calls: dict[str, Callable[[], object]] = {
        "ecs:DescribeZones": ecs.zones,
        "ecs:DescribeImages": lambda: ecs.image(f"m-{'0' * 20}"),
        "ecs:DescribeInstanceTypes": lambda: ecs.instance_type("ecs.none.large"),
        "ecs:DescribeInstances": lambda: ecs.instance(machine),
        "ecs:DescribeDisks": lambda: ecs.system_disk_gigabytes(machine),
        "ecs:DescribeInstanceHistoryEvents": lambda: ecs.system_events([machine]),
        "ecs:DescribeCloudAssistantStatus": lambda: ecs.assistant_ready(machine),
        "ecs:DescribeInvocationResults": lambda: ecs.command_result(f"t-{'0' * 20}", machine),
        "ros:ListStacks": lambda: ros.find_stack("wdrip-doctor"),
        "ros:GetStack": lambda: ros.stack(stack),
        "ros:ListStackResources": lambda: ros.resources(stack),
        "ros:ListStackEvents": lambda: ros.events(stack),
    }
    denied, unanswered = list[str](), list[TemporaryError]()
    for action, call in calls.items():
        try:
            call()
        except ForbiddenError as error:
            denied.append(error.permission or action)
        except InvalidInput:
            raise
        except PermanentError:
            # The cloud rejects the made-up id only after it has authorized the call.
            continue
        except TemporaryError as error:
            unanswered.append(error)
            break
    if denied:
        raise InvalidInput("credentials", f"may not call {', '.join(denied)}", _POLICY_REMEDY)
    if unanswered:
        raise unanswered[0]
    return Finding.passed(f"{len(calls)} read calls are allowed; write calls were not tested")


def check_policy(provider: Provider, clients: Clients, cluster: ClusterConfig | None) -> Finding:
    """Compare wdrip's RAM policy with the actions that ROS says it needs.

    This check never fails: the credentials may have a wider policy, and wdrip is not allowed to read that.
    """
    ros = clients.ros(provider.key)
    template = stack_template(cluster) if cluster else _GROUP_TEMPLATE
    # Pass a master's id, so that the template has the load balancer's backends.
    parameters = stack_parameters(cluster.clusterid, [f"i-{'0' * 20}"]) if cluster else {}
    try:
        needed = set(ros.required_actions(template, parameters, ["CreateStack", "DeleteStack"]))
        for_updates = ros.required_actions(template, parameters, ["UpdateStack"])
    except ForbiddenError:
        return Finding.passed(
            "the credentials lack ros:GenerateTemplatePolicy, so their policy is probably outdated",
            [f"a stack may fail, and sandboxes share the cluster's security group: {_POLICY_REMEDY}"],
        )
    except WdripError as error:
        raise NotCheckedError(str(error)) from error
    if not needed:
        raise NotCheckedError("ROS does not report the actions that it needs")
    # Add the update actions, except those for resource types that wdrip never updates.
    needed |= {action for action, types in for_updates.items() if not types or types & UPDATED_TYPES}
    subject = "the cluster's stack" if cluster else "a security group (--config checks a whole stack)"
    uses_existing_vpc = cluster and cluster.iaas.vpc
    if missing := list_missing_actions(least_policy(creates_vpc=not uses_existing_vpc), needed):
        problem = f"ROS needs more permissions for {subject} than `wdrip doctor --policy` prints"
        return Finding.passed(problem, [f"also grant {', '.join(missing)}"])
    return Finding.passed(
        f"`wdrip doctor --policy` has all {len(needed)} actions that ROS needs for {subject}"
    )


def check_dry_run(candidate: Candidate) -> Finding:
    """Dry-run the first master's launch, in the vSwitch and security group of a machine in the zone."""
    config = with_safe_defaults(candidate.config, None, is_new=True)
    iaas, offers = config.iaas, candidate.clients.offers(candidate.provider.key)
    network = offers.find_network(iaas.zoneid, iaas.vpc.vswitches[iaas.zoneid] if iaas.vpc else None)
    tags = {names.TAG_CLUSTER: config.clusterid, names.TAG_ROLE: names.ROLE_MASTER}
    resolved = config.model_copy(update={"iaas": iaas.model_copy(update={"image": candidate.image_id})})
    try:
        offers.dry_run(resolved, network, tags)
    except (ForbiddenError, InvalidInput):
        raise
    except WdripError as error:
        # The network is borrowed or missing, so an error about it says nothing about the real launch.
        is_incomplete = isinstance(error, NotFoundError) or re.search(r": (Missing|Invalid)Param", str(error))
        caused_by_network = _NETWORK_PROBLEM.search(str(error)) or (network is None and is_incomplete)
        if not caused_by_network:
            raise
        if network is None:
            problem = (
                "the dry run is incomplete, "
                f"because there is no machine in {iaas.zoneid} whose network it could use"
            )
            raise NotCheckedError(problem) from error
        raise NotCheckedError(f"in the network of another machine, {network.vswitch_id}: {error}") from error
    return Finding.passed("ECS would launch the first master")


def check_commands(provider: Provider, clients: Clients, new: ClusterConfig | None) -> Finding:
    """Report the account's daily quota of Cloud Assistant, and compare this bucket's clusters with it.

    This check never fails, because Alibaba no longer documents that quota, and may not enforce it.
    """
    quota = clients.account(provider.key).limits().max_daily_commands
    if quota is None:
        return Finding.passed("ECS reports no daily quota of Cloud Assistant for this account")
    policies = {new.clusterid: new.backup} if new else {}
    # `check_bucket` reports an unreadable bucket.
    with suppress(WdripError):
        records, _ = list_records(clients.bucket(provider.key))
        policies |= {
            record.name: record.config.backup for record in records if record.region == provider.region
        }
    now = datetime.now(UTC)
    per_cluster = availability.count_daily_commands(new.backup if new else BackupPolicy(), now)
    needed = sum(availability.count_daily_commands(policy, now) for policy in policies.values())
    message = (
        f"ECS reports {quota} Cloud Assistant commands a day; if enforced, this quota is enough for "
        f"{availability.count_clusters_in_quota(quota, per_cluster)} clusters that need {per_cluster} each"
    )
    # The clusters fit together if the quota is enough for one cluster that needs all their commands.
    all_fit = not needed or availability.count_clusters_in_quota(quota, needed) > 0
    if all_fit:
        return Finding.passed(message)
    problem = f"this bucket's clusters need {needed} of Cloud Assistant's {quota} commands a day when idle"
    remedy = "request more quota in the Quota Center, or back up less often"
    return Finding.passed(problem, [f"if ECS enforces that quota, too little is left for healing: {remedy}"])


def check_bucket(bucket: Bucket, created_by: str = "`wdrip build --upload`") -> Finding:
    """Check that the bucket is readable and private, or that its name is still free.

    created_by: the command that creates the bucket if it is missing.
    """
    try:
        settings = bucket.settings()
        bucket.reject_suspended_versioning(settings)
        # Also read objects, which needs a different endpoint and permissions than reading the settings.
        next(bucket.list(names.CLUSTERS_PREFIX), None)
        bucket.get(names.PACKAGE_INDEX_KEY)
    except NotFoundError:
        warning = f"{created_by} will create it; its endpoint cannot be checked until then"
        return Finding.passed(f"{bucket.name} does not exist, so its name is free", [warning])
    except BucketDeniedError as error:
        raise error.refusal() from error
    except PermanentError as error:
        if "UserDisable" not in str(error):
            raise
        problem = "is locked for an unpaid bill or for security, or has not activated OSS (UserDisable)"
        raise InvalidInput("account", problem, "check its bills and OSS in the console") from error
    notes = require_private(bucket, bucket.provider.region)
    return Finding.passed(
        f"{bucket.name} is private, {'with' if settings.versioning else 'without'} versioning", notes
    )


def check_second_bucket(provider: Provider, target: CopyTarget) -> Finding:
    try:
        bucket = second_bucket(provider, target.bucket, target.region)
        return check_bucket(bucket, created_by="`wdrip create --config FILE`")
    except InvalidInput as error:
        if error.field == "account":
            raise
        raise InvalidInput("backup.copyTo.bucket", error.problem, error.remedy) from error


_BOOTSTRAP = "as does `wdrip bootstrap --config FILE` before it creates a cluster"


def check_key(provider: Provider, bucket: Bucket) -> Finding:
    path = provider.encryption_key_file
    if lacks_keys(provider):
        require_bucket_without_key(path, bucket)
        return Finding.passed(
            "there is no encryption key yet", [f"`wdrip key create` makes it, {_BOOTSTRAP}"]
        )
    return Finding.passed(f"{path} has key {require_key(provider, bucket).id}", key_reminders(bucket))


def check_any_package(bucket: Bucket) -> Finding:
    versions = [package.versions.kubernetes for package in read_package_index(bucket).packages]
    if not versions:
        return Finding.passed(
            "the bucket has no packages", [f"`wdrip build --upload` adds one, {_BOOTSTRAP}"]
        )
    return Finding.passed(f"the bucket has Kubernetes {abbreviate_list(sorted(set(versions)))}")
