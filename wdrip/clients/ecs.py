"""Machines: a typed interface to the ECS SDK."""

import hashlib
import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cached_property
from typing import Any

from wdrip import names
from wdrip.clients.alibaba import parse_time, sdk_list
from wdrip.clients.ecs_assistant import AssistantClient
from wdrip.clients.ecs_catalogue import CatalogueClient
from wdrip.clients.ecs_options import USE_PREFIX, MachineOptions
from wdrip.clients.ecs_references import ReferenceClient
from wdrip.clients.ecs_security_groups import SecurityGroupClient
from wdrip.clients.errors import NotFoundError, TokenUsedUpError
from wdrip.errors import PermanentError
from wdrip.models.api.node_pool import SpotOptions
from wdrip.models.reconcile.system_events import SystemEvent

_PAGE_SIZE = 100
"""Maximum of instances per page, and of ids per request (DescribeInstances)."""

_MAX_TAGGED_PER_CALL = 50
"""Maximum of machines per call (TagResources, ResourceId)."""

_MAX_CLIENT_TOKENS = 20
"""How many client tokens one request may try. Each failed call uses one up."""

_TAG_FILTER_LIMIT = 1000
"""A filter by tags finds at most this many machines (DescribeInstances, Tag). ListTagResources finds all."""


@dataclass(frozen=True)
class Instance:
    """A machine as DescribeInstances returns it."""

    instance_id: str
    name: str
    status: str
    """`Pending`, `Starting`, `Running`, `Stopping` or `Stopped`."""
    private_ip: str
    """Empty until the machine has one."""
    zone_id: str
    type_id: str
    image_id: str
    vpc_id: str
    tags: Mapping[str, str]
    created: datetime | None
    protected: bool = False
    """True if deletion protection is on, so that ECS rejects deleting it through the API."""
    security_group_ids: tuple[str, ...] = ()
    lock: str = ""
    """Why ECS has locked it, in lower case, e.g. `financial` or `security`."""
    charge_type: str = "PostPaid"
    """`PrePaid` if someone has converted it to a subscription."""
    expires: datetime | None = None
    spot: bool = False
    spot_strategy: str = ""
    """`NoSpot`, `SpotAsPriceGo` or `SpotWithPriceLimit`."""

    @property
    def data_disks(self) -> int:
        """The number of data disks with which wdrip launched it."""
        count = self.tags.get(names.TAG_DATA_DISKS, "")
        return int(count) if count.isdecimal() else 0

    def is_subscribed(self, now: datetime) -> bool:
        """True if the machine has an unexpired subscription. ECS does not delete such a machine."""
        return self.charge_type == "PrePaid" and (self.expires is None or now < self.expires)


@dataclass(frozen=True)
class MachineDisk:
    """A disk that wdrip created with a machine."""

    disk_id: str
    use: str
    """A mount path, `containers` or `etcd`; empty for the system disk."""
    gigabytes: int
    encrypted: bool
    kms_key_id: str
    category: str = ""
    performance_level: str = ""
    serial_number: str = ""


class EcsClient(AssistantClient, CatalogueClient):
    """ECS and Cloud Assistant in a provider's region. Every call raises wdrip's errors."""

    @cached_property
    def security_groups(self) -> SecurityGroupClient:
        return SecurityGroupClient(self._provider, self._ecs, self._models)

    @cached_property
    def references(self) -> ReferenceClient:
        return ReferenceClient(self._provider)

    def run_instance(
        self,
        *,
        name: str,
        image_id: str,
        type_id: str,
        zone_id: str,
        vswitch_id: str,
        security_group_id: str,
        disk_type: str,
        disk_gigabytes: int,
        role_name: str,
        tags: Mapping[str, str],
        client_token: str,
        metadata_tokens: str = "optional",
        deployment_set_id: str = "",
        release_at: datetime | None = None,
        options: MachineOptions | None = None,
        spot: SpotOptions | None = None,
    ) -> str:
        """Launch one machine, pay-as-you-go or spot, without public address or password; returns its id.

        release_at: when ECS deletes it by itself, at least half an hour from now.
        The same `client_token` returns the same machine. Raises OutOfStockError, QuotaExceededError,
        NotFoundError (image, vSwitch, role, …), TemporaryError.
        """
        models, instance_type = self._models, self.instance_type(type_id)
        # Newer types default to an MTU of 8,500. Each Node derives its pods' MTU from its own, so large
        # packets to the pods of an older type would be lost.
        network = models.RunInstancesRequestNetworkOptions(enable_jumbo_frame=False)
        request = models.RunInstancesRequest(
            region_id=self._region,
            zone_id=zone_id,
            amount=1,
            instance_name=name,
            host_name=name,
            image_id=image_id,
            instance_type=type_id,
            instance_charge_type="PostPaid",
            v_switch_id=vswitch_id,
            security_group_id=security_group_id,
            system_disk=models.RunInstancesRequestSystemDisk(category=disk_type, size=str(disk_gigabytes)),
            ram_role_name=role_name or None,
            auto_release_time=f"{release_at.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}" if release_at else None,
            http_endpoint="enabled",
            http_tokens=metadata_tokens,
            deployment_set_id=deployment_set_id or None,
            network_options=network if instance_type and instance_type.has_jumbo_frames else None,
            tag=[models.RunInstancesRequestTag(key=key, value=value) for key, value in tags.items()],
            client_token=client_token,
        )
        if spot is not None:
            request.spot_strategy = "SpotWithPriceLimit" if spot.price_limit else "SpotAsPriceGo"
            # The protected first hour keeps a machine from being reclaimed while it joins.
            request.spot_price_limit, request.spot_duration = spot.price_limit, 1
        if options is not None:
            options.add_to(request, models)
        body = self._call_idempotent(
            self._ecs.run_instances, request, f"start machine {name} ({type_id} in {zone_id})"
        )
        return str(body.instance_id_sets.instance_id_set[0])

    def instance(self, instance_id: str) -> Instance | None:
        """Return the machine with this id; None if it is gone, or not listed yet (right after its launch)."""
        return next(iter(self.instances(ids=[instance_id])), None)

    def instances(
        self, *, ids: Sequence[str] | None = None, tags: Mapping[str, str] | None = None
    ) -> list[Instance]:
        """List the machines that match all given IDs and tags. An empty list of IDs matches nothing."""
        tags = tags or {}
        if ids is None:
            instances = list(self._list_instances(None, tags))
            if tags and len(instances) >= _TAG_FILTER_LIMIT:
                # The list may have been cut off, so fetch the remaining machines by id.
                missing = self._list_tagged_ids(tags) - {instance.instance_id for instance in instances}
                instances += self.instances(ids=sorted(missing), tags=tags)
            return instances
        # Compare the tags here, because _TAG_FILTER_LIMIT applies even to a request that names ids.
        batches = (ids[start : start + _PAGE_SIZE] for start in range(0, len(ids), _PAGE_SIZE))
        listed = (instance for batch in batches for instance in self._list_instances(batch, {}))
        return [instance for instance in listed if tags.items() <= instance.tags.items()]

    def reclaimed_instances(self) -> list[Instance]:
        """List all spot instances of the region that ECS is about to reclaim."""
        instances = self._list_instances(None, {}, lock_reason="Recycling")
        return [instance for instance in instances if instance.lock == names.LOCK_RECLAIMED]

    def start_instance(self, instance_id: str) -> None:
        request = self._models.StartInstanceRequest(instance_id=instance_id)
        self._call(self._ecs.start_instance, request, f"start machine {instance_id}")

    def stop_instance(self, instance_id: str, *, force: bool = False, keep_capacity: bool = False) -> None:
        """Stop a machine. `force` is like cutting the power.

        With `keep_capacity` its CPUs and memory stay reserved and billed. Otherwise, if the account defaults
        to economical mode, they may be sold out when it starts again.
        """
        request = self._models.StopInstanceRequest(
            instance_id=instance_id,
            force_stop=force,
            stopped_mode="KeepCharging" if keep_capacity else None,
        )
        self._call(self._ecs.stop_instance, request, f"stop machine {instance_id}")

    def reboot_instance(self, instance_id: str, *, force: bool = False) -> None:
        request = self._models.RebootInstanceRequest(instance_id=instance_id, force_stop=force)
        self._call(self._ecs.reboot_instance, request, f"restart machine {instance_id}")

    def delete_instance(self, instance_id: str) -> None:
        """Delete a machine with its disks, running or not; one that is gone counts as deleted."""
        request = self._models.DeleteInstanceRequest(instance_id=instance_id, force=True)
        with suppress(NotFoundError):
            self._call(self._ecs.delete_instance, request, f"delete machine {instance_id}")

    def tag_instances(self, instance_ids: Sequence[str], tags: Mapping[str, str]) -> None:
        """Set these tags on machines, replacing the values of existing keys."""
        self.change_tags("instance", instance_ids, tags)

    def change_tags(
        self, kind: str, ids: Sequence[str], tags: Mapping[str, str], removed: Sequence[str] = ()
    ) -> None:
        """Remove the keys `removed` from resources of the kind `instance` or `disk`, and then set `tags`."""
        models = self._models
        pairs = [models.TagResourcesRequestTag(key=key, value=value) for key, value in tags.items()]
        for start in range(0, len(ids), _MAX_TAGGED_PER_CALL):
            batch = list(ids[start : start + _MAX_TAGGED_PER_CALL])
            scope = {"region_id": self._region, "resource_type": kind, "resource_id": batch}
            what = f"{'machines' if kind == 'instance' else 'disks'} {', '.join(batch)}"
            if removed:
                request = models.UntagResourcesRequest(**scope, tag_key=list(removed))
                self._call(self._ecs.untag_resources, request, f"untag {what}")
            if pairs:
                self._call(
                    self._ecs.tag_resources, models.TagResourcesRequest(**scope, tag=pairs), f"tag {what}"
                )

    def own_disks(self, instance_id: str) -> list[MachineDisk]:
        """Return a machine's system disk and wdrip's data disks, but not those of a CSI driver or a user."""
        request = self._models.DescribeDisksRequest(
            region_id=self._region, instance_id=instance_id, max_results=_PAGE_SIZE
        )
        body = self._call(self._ecs.describe_disks, request, f"read the disks of {instance_id}")
        return [
            MachineDisk(
                disk_id=disk.disk_id,
                use="" if disk.type == "system" else disk.description.removeprefix(USE_PREFIX),
                gigabytes=int(disk.size),
                encrypted=bool(disk.encrypted),
                kms_key_id=disk.kmskey_id or "",
                category=disk.category or "",
                performance_level=disk.performance_level or "",
                serial_number=(disk.serial_number or "").strip(),
            )
            for disk in sdk_list(body.disks, "disk")
            if disk.type == "system" or (disk.description or "").startswith(USE_PREFIX)
        ]

    def system_disk_gigabytes(self, instance_id: str) -> int:
        """Return the size of a machine's system disk. Raises NotFoundError when ECS shows none."""
        return self._system_disk(instance_id).gigabytes

    def _system_disk(self, instance_id: str) -> MachineDisk:
        for disk in self.own_disks(instance_id):
            if not disk.use:
                return disk
        raise NotFoundError(f"machine {instance_id} has no system disk")

    def replace_system_disk(
        self,
        instance_id: str,
        image_id: str,
        gigabytes: int,
        client_token: str,
        key_pair_name: str | None = None,
        tags: Mapping[str, str] | None = None,
    ) -> None:
        """Replace the system disk of a stopped machine with a new one from an image; the old one is
        deleted. The new one is encrypted like the old one. ECS rejects a size below the old one's."""
        models, old_disk = self._models, self._system_disk(instance_id)
        request = models.ReplaceSystemDiskRequest(
            instance_id=instance_id,
            image_id=image_id,
            system_disk=models.ReplaceSystemDiskRequestSystemDisk(size=gigabytes),
            encrypted=old_disk.encrypted or None,
            kmskey_id=old_disk.kms_key_id or None,
            key_pair_name=key_pair_name,
            client_token=client_token,
        )
        body = self._call_idempotent(
            self._ecs.replace_system_disk, request, f"replace the system disk of {instance_id}"
        )
        # Ignore a failure to tag: the caller would take it to mean that the machine still has its old disk.
        with suppress(PermanentError):
            self.change_tags("disk", [body.disk_id], tags or {})

    def system_events(self, instance_ids: Sequence[str]) -> list[SystemEvent]:
        """Return the machines' events that have not ended."""
        events: list[SystemEvent] = []
        for start in range(0, len(instance_ids), _PAGE_SIZE):
            request = self._models.DescribeInstanceHistoryEventsRequest(
                region_id=self._region,
                resource_id=list(instance_ids[start : start + _PAGE_SIZE]),
                # By default ECS lists only the events that have ended.
                instance_event_cycle_status=["Scheduled", "Inquiring", "Executing"],
                max_results=_PAGE_SIZE,
            )
            operation = self._ecs.describe_instance_history_events
            events += [
                SystemEvent(
                    instance_id=entry.instance_id,
                    type=entry.event_type.name,
                    status=entry.event_cycle_status.name,
                    not_before=parse_time(entry.not_before),
                )
                for page in self._pages(operation, request, "read the planned maintenance")
                for entry in sdk_list(page.instance_system_event_set, "instance_system_event_type")
            ]
        return events

    def _list_instances(
        self, ids: Sequence[str] | None, tags: Mapping[str, str], lock_reason: str | None = None
    ) -> Iterator[Instance]:
        models = self._models
        request = models.DescribeInstancesRequest(
            region_id=self._region,
            lock_reason=lock_reason,
            instance_ids=None if ids is None else json.dumps(list(ids)),
            tag=[models.DescribeInstancesRequestTag(key=key, value=tags[key]) for key in tags] or None,
            max_results=_PAGE_SIZE,
        )
        for page in self._pages(self._ecs.describe_instances, request, "list machines"):
            yield from map(_parse_instance, sdk_list(page.instances, "instance"))

    def _list_tagged_ids(self, tags: Mapping[str, str]) -> set[str]:
        request = self._models.ListTagResourcesRequest(
            region_id=self._region,
            resource_type="instance",
            tag=[self._models.ListTagResourcesRequestTag(key=key, value=tags[key]) for key in tags],
        )
        pages = self._pages(self._ecs.list_tag_resources, request, "list machines by their tags")
        return {row.resource_id for page in pages for row in sdk_list(page.tag_resources, "tag_resource")}

    def _call_idempotent(self, operation: Callable[[Any], Any], request: Any, action: str) -> Any:
        """Make a call that must take effect only once.

        ECS does not accept the client token of a failed call again. Each further token is derived from the
        previous one, so a retry, which starts with the first, reaches the token of the call that took effect.
        """
        for _ in range(_MAX_CLIENT_TOKENS - 1):
            try:
                return self._call(operation, request, action)
            except TokenUsedUpError:
                request.client_token = hashlib.sha256(request.client_token.encode()).hexdigest()
        return self._call(operation, request, action)


def _parse_instance(entry: Any) -> Instance:
    vpc = entry.vpc_attributes
    addresses = sdk_list(getattr(vpc, "private_ip_address", None), "ip_address")
    return Instance(
        instance_id=entry.instance_id,
        name=entry.instance_name or "",
        status=entry.status,
        private_ip=addresses[0] if addresses else "",
        zone_id=entry.zone_id or "",
        type_id=entry.instance_type or "",
        image_id=entry.image_id or "",
        vpc_id=getattr(vpc, "vpc_id", None) or "",
        tags={tag.tag_key: tag.tag_value or "" for tag in sdk_list(entry.tags, "tag")},
        created=parse_time(entry.creation_time),
        protected=bool(entry.deletion_protection),
        security_group_ids=tuple(sdk_list(entry.security_group_ids, "security_group_id")),
        charge_type=entry.instance_charge_type or "PostPaid",
        expires=parse_time(entry.expired_time),
        spot=(entry.spot_strategy or "NoSpot") != "NoSpot",
        spot_strategy=entry.spot_strategy or "NoSpot",
        # Of several locks, always report the same one.
        lock=min(
            (str(lock.lock_reason).lower() for lock in sdk_list(entry.operation_locks, "lock_reason")),
            default="",
        ),
    )
