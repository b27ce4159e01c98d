"""The `spec` of a NodePool, which users write, and its `status`, which wdrip writes.

The CRD's schema is made from the spec, with its descriptions. What a schema cannot express, such as
min ≤ max, is checked by `wdrip/planning/pools/spec.py` and reported in a condition.
"""

import json
from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime
from enum import StrEnum
from pathlib import PurePosixPath
from typing import Annotated, Any, Literal, Self

from pydantic import BeforeValidator, Field, Strict, StringConstraints, field_validator, model_validator

from wdrip.errors import InvalidInput
from wdrip.models.api.conditions import Condition
from wdrip.models.base import patterns
from wdrip.models.base.defaults import find_defaults
from wdrip.models.base.parsing import Document, field_error, read_document
from wdrip.models.base.patterns import anchor
from wdrip.models.base.text import Text
from wdrip.models.config.disk import Disk

MAX_MACHINES = 1000
"""Per pool."""

MAX_ZONES = 8
"""The number of zones that fit into a cluster's network (`wdrip/planning/create/network.py`)."""

MAX_TAGS = 16
"""ECS allows 20 tags on a machine; four are wdrip's own."""

MAX_TAGS_BESIDE_SPEC = MAX_TAGS - 1
"""With more tags than this, a machine has no room for `names.TAG_SPEC`."""

MAX_CPU = 1024
"""Virtual CPUs: more than the largest instance type has."""

MAX_MEMORY = 24576
"""GiB: more than the largest instance type has."""

MIN_PRICE = 0.001
MAX_PRICE = 10000
"""The bounds of a spot price limit. ECS accepts three decimals."""

MAX_DATA_DISKS = 16
MAX_TAINTS = 32
MAX_LABELS = 64
MAX_ARGUMENTS = 64

DRAIN_SECONDS = 900
"""Default of `drain.timeoutSeconds`: 15 minutes, as in kOps."""

MAX_DRAIN_SECONDS = 86400

WORKLOAD_SECONDS = 600
"""Default of `drain.workloadTimeoutSeconds`, like a Deployment's `progressDeadlineSeconds`."""

MAX_IGNORED_BUDGETS = 64
BUDGET_NAME = "[a-z0-9-]{1,63}/[a-z0-9.-]{1,253}"

TAG_VALUE_LENGTH = 128
ARGUMENT_VALUE_LENGTH = 1024
IDENTIFIER_LENGTH = 253

SIZE_REMEDY = "set the number of machines, or add `autoscaling` with min and max"

PERCENTAGE = "(100|[1-9]?[0-9])%"

_DIGESTED_IF_SET = {
    *("spot", "price_limit", "data_disks", "mount_path", "container_storage", "performance_level"),
    *("encrypted", "kms_key_id", "setup", "strategy", "deletion_protection", "delete_local_volumes"),
    *("workload_timeout_seconds", "ignore_budgets", "strategy_type"),
}
"""Add each new field of the spec. Otherwise every pool counts as edited, and a stalled rollout resumes."""

Effect = Literal["NoSchedule", "PreferNoSchedule", "NoExecute"]

OnTimeout = Literal["Stop", "Delete"]

_Count = Annotated[int, Strict(), Field(ge=0, le=MAX_MACHINES)]

_CountOrPercentage = _Count | Annotated[str, StringConstraints(pattern=anchor(PERCENTAGE))]

_NullIsEmpty = BeforeValidator(lambda value: "" if value is None else value)
"""The CRD must accept null wherever it accepts an empty string (see `structural_schema`)."""

_LabelValue = Annotated[str, StringConstraints(pattern=anchor(patterns.LABEL_VALUE)), _NullIsEmpty]
_TagValue = Annotated[str, StringConstraints(max_length=TAG_VALUE_LENGTH), _NullIsEmpty]
_ArgumentValue = Annotated[
    str,
    StringConstraints(pattern=anchor(patterns.ARGUMENT_VALUE), max_length=ARGUMENT_VALUE_LENGTH),
    _NullIsEmpty,
]
_BudgetName = Annotated[str, StringConstraints(pattern=anchor(BUDGET_NAME))]
_Zone = Annotated[str, StringConstraints(pattern=anchor(patterns.REGION_OR_ZONE))]


class SpotOptions(Document):
    """`spec.infra.spot`: buy the pool's machines as spot instances."""

    price_limit: Annotated[float, Strict(), Field(ge=MIN_PRICE, le=MAX_PRICE)] | None = Field(
        default=None,
        alias="priceLimit",
        description="Highest hourly price of one instance, in the account's currency, with up to three "
        "decimals. By default, any market price is paid.",
    )
    fallback: Annotated[bool, Strict()] = Field(
        default=False, description="If true, pay-as-you-go instances are bought while spot is sold out."
    )


class DataDisk(Disk):
    """An item of `spec.infra.dataDisks`. It has either `mountPath` or `containerStorage`."""

    mount_path: Annotated[str, StringConstraints(pattern=anchor(patterns.MOUNT_PATH))] | None = Field(
        default=None,
        alias="mountPath",
        description="Where to mount the disk, e.g. /mnt/data.",
    )
    container_storage: Annotated[bool, Strict()] = Field(
        default=False,
        alias="containerStorage",
        description="Use the disk for containerd and the kubelet.",
    )

    @field_validator("size")
    @classmethod
    def _validate_size(cls, size: str) -> str:
        """Accept any size. The limits depend on the category, so the pool's condition reports them."""
        return size

    @property
    def use(self) -> str:
        """The normalized mount path, or `containers`."""
        return str(PurePosixPath(self.mount_path)) if self.mount_path else "containers"


class PoolInfrastructure(Document):
    """`spec.infra`: the machines of the pool."""

    desired_capacity: _Count | None = Field(
        default=None,
        alias="desiredCapacity",
        description="Number of machines. Required without autoscaling. With autoscaling, additional "
        "machines are removed only when they are underused.",
    )
    cpu: Annotated[int, Strict(), Field(ge=1, le=MAX_CPU)] | None = Field(
        default=None, description="vCPUs of each machine. Together with memory, it selects the instance type."
    )
    memory: Annotated[int, Strict(), Field(ge=1, le=MAX_MEMORY)] | None = Field(
        default=None, description="Memory of each machine, in GiB."
    )
    instance_type: Annotated[str, StringConstraints(pattern=anchor(patterns.INSTANCE_TYPE))] | None = Field(
        default=None,
        alias="instanceType",
        description="The instance type by name, e.g. ecs.c6.xlarge, instead of cpu and memory.",
    )
    image_id: Annotated[str, StringConstraints(pattern=anchor(patterns.IMAGE_OR_NONE)), _NullIsEmpty] = Field(
        default="", alias="imageId", description="ECS image of the machines. Defaults to the cluster's image."
    )
    zones: Annotated[list[_Zone], Field(max_length=MAX_ZONES)] = Field(
        default_factory=list,
        description="Zones to spread the machines over. Defaults to all zones of the cluster.",
    )
    disk: Disk | None = Field(
        default=None, description="System disk. Defaults to the cluster's disk settings."
    )
    data_disks: Annotated[list[DataDisk], Field(max_length=MAX_DATA_DISKS)] = Field(
        default_factory=list,
        alias="dataDisks",
        description="Additional disks of each machine, each with either mountPath or containerStorage. "
        "They are deleted with the machine.",
    )
    tags: Annotated[dict[str, _TagValue], Field(max_length=MAX_TAGS)] = Field(
        default_factory=dict, description="ECS tags of the machines, in addition to wdrip's own."
    )
    spot: SpotOptions | None = Field(
        default=None,
        description="If set, even to {}, new machines are spot instances, which ECS may reclaim.",
    )

    @property
    def spot_strategy(self) -> str:
        """ECS's name for the way in which the pool's machines are bought, unless they are a fallback."""
        if self.spot is None:
            return "NoSpot"
        return "SpotWithPriceLimit" if self.spot.price_limit else "SpotAsPriceGo"

    @property
    def disks_by_field(self) -> dict[str, Disk]:
        """The disks that the pool specifies, by their path in the NodePool."""
        data = {f"spec.infra.dataDisks[{index}]": disk for index, disk in enumerate(self.data_disks)}
        return {**({"spec.infra.disk": self.disk} if self.disk else {}), **data}


class Taint(Document):
    """A taint of the pool's Nodes."""

    key: Annotated[str, StringConstraints(pattern=anchor(patterns.LABEL_KEY))]
    value: _LabelValue = ""
    effect: Effect


class NodeMarks(Document):
    """The labels and taints that a pool gives its Nodes."""

    labels: dict[str, str] = Field(default_factory=dict)
    taints: list[Taint] = Field(default_factory=list)

    @property
    def text(self) -> str:
        """This model as JSON, for the annotation `names.ANNOTATION_LAST_APPLIED`."""
        return json.dumps(self.model_dump(exclude_defaults=True), sort_keys=True, separators=(",", ":"))


class Strategy(Document):
    """`spec.strategy`: how outdated machines are replaced, as in a Cluster API MachineDeployment."""

    strategy_type: Literal["RollingUpdate", "OnDelete"] = Field(
        default="RollingUpdate",
        alias="type",
        description="RollingUpdate (the default) replaces outdated machines. With OnDelete, a changed spec "
        "reaches only new machines, and only an upgrade replaces machines.",
    )
    max_surge: _CountOrPercentage = Field(
        default=1,
        alias="maxSurge",
        description="Machines above the pool's size. Defaults to 1. A number, or a percentage of the size "
        "such as 25%.",
    )
    max_unavailable: _CountOrPercentage = Field(
        default=0,
        alias="maxUnavailable",
        description="Machines below the pool's size. Defaults to 0. A number, or a percentage of the size "
        "such as 25%.",
    )

    def limits(self, size: int) -> tuple[int, int]:
        """Return `maxSurge` and `maxUnavailable` as numbers for a pool of this size; never both 0."""
        surge, unavailable = self.max_surge, self.max_unavailable
        if isinstance(surge, str):
            surge = -(-size * int(surge[:-1]) // 100)  # Rounded up.
        if isinstance(unavailable, str):
            unavailable = size * int(unavailable[:-1]) // 100
        surge = min(surge, size)
        return (surge, unavailable) if surge else (0, max(unavailable, 1))


class AutoscalingBounds(Document):
    """`spec.autoscaling`: lets wdrip change `desiredCapacity` itself, within these bounds."""

    min: _Count = Field(description="Minimum number of machines.")
    max: _Count = Field(description="Maximum number of machines. Must be at least min.")


class DrainPolicy(Document):
    """`spec.drain`: how a machine is drained before it is deleted."""

    timeout_seconds: Annotated[int, Strict(), Field(ge=1, le=MAX_DRAIN_SECONDS)] = Field(
        default=DRAIN_SECONDS,
        alias="timeoutSeconds",
        description=f"Seconds for which evictions are retried. Defaults to {DRAIN_SECONDS}.",
    )
    on_timeout: OnTimeout = Field(
        default="Stop",
        alias="onTimeout",
        description="What happens after the timeout. Stop (the default): leave the machine and retry "
        "later. Delete: delete it, even with pods that a PodDisruptionBudget protects.",
    )
    delete_local_volumes: Annotated[bool, Strict()] = Field(
        default=False,
        alias="deleteLocalVolumes",
        description="If true, machines are removed and replaced even if that destroys their local data. "
        "Set it only if the data is replicated.",
    )
    workload_timeout_seconds: Annotated[int, Strict(), Field(ge=0, le=MAX_DRAIN_SECONDS)] = Field(
        default=WORKLOAD_SECONDS,
        alias="workloadTimeoutSeconds",
        description="Seconds for which a rollout waits until evicted pods are Ready again. Defaults to "
        f"{WORKLOAD_SECONDS}. With 0, a rollout does not watch the workloads.",
    )
    ignore_budgets: Annotated[list[_BudgetName], Field(max_length=MAX_IGNORED_BUDGETS)] = Field(
        default_factory=list,
        alias="ignoreBudgets",
        description="PodDisruptionBudgets, as namespace/name, that block no drain. Their pods are deleted "
        "after all other pods have left.",
    )


class NodePoolSpec(Document):
    """The desired pool."""

    id: Annotated[str, StringConstraints(max_length=IDENTIFIER_LENGTH), _NullIsEmpty] = Field(
        default="", description="An identifier for your own use. wdrip ignores it."
    )
    infra: PoolInfrastructure = Field(description="The machines of the pool.")
    labels: Annotated[dict[str, _LabelValue], Field(max_length=MAX_LABELS)] = Field(
        default_factory=dict, description="Labels of the pool's Nodes."
    )
    taints: Annotated[list[Taint], Field(max_length=MAX_TAINTS)] = Field(
        default_factory=list,
        description="Taints of the pool's Nodes.",
        json_schema_extra={"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["key", "effect"]},
    )
    kubelet_arguments: Annotated[dict[str, _ArgumentValue], Field(max_length=MAX_ARGUMENTS)] = Field(
        default_factory=dict,
        alias="kubeletArguments",
        description='Kubelet flags without the leading dashes, e.g. max-pods: "64". Only the flags listed '
        "in wdrip's documentation of node pools are accepted.",
    )
    setup: Annotated[str, StringConstraints(pattern=anchor(patterns.DNS_LABEL))] | None = Field(
        default=None,
        description="Files and commands for the machines: a name under nodeSetup.named in the cluster's "
        "configuration.",
    )
    autoscaling: AutoscalingBounds | None = Field(
        default=None,
        description="Enables the autoscaler, which adds machines for unschedulable pods and removes "
        "underused machines.",
    )
    drain: DrainPolicy = Field(
        default_factory=DrainPolicy, description="How a machine is drained before it is deleted."
    )
    deletion_protection: Annotated[bool, Strict()] = Field(
        default=False,
        alias="deletionProtection",
        description="If true, deleting the pool deletes no machine until this field is set to false.",
    )
    strategy: Strategy | None = Field(
        default=None,
        description="How outdated machines are replaced. By default, an edit that outdates machines replaces "
        "them one at a time. Setting this field, even to {}, also replaces those that were outdated before.",
    )

    @model_validator(mode="after")
    def _require_size(self) -> Self:
        if self.infra.desired_capacity is None and self.autoscaling is None:
            raise field_error("is missing", SIZE_REMEDY, "infra.desiredCapacity")
        return self

    @property
    def size_limit(self) -> int:
        """The most machines that the user wants: `autoscaling.max`, or else `desiredCapacity`."""
        return self.autoscaling.max if self.autoscaling else self.infra.desired_capacity or 0

    @property
    def replaces_on_delete(self) -> bool:
        """True if the pool has opted out of rollouts."""
        return self.strategy is not None and self.strategy.strategy_type == "OnDelete"

    @property
    def requested(self) -> int:
        """`desiredCapacity`, or `autoscaling.min` without it. An autoscaled pool may have more machines, see
        `wdrip/planning/pools/size.py`."""
        if self.infra.desired_capacity is not None:
            return self.infra.desired_capacity
        if self.autoscaling is None:
            raise ValueError("the spec has neither desiredCapacity nor autoscaling")
        return self.autoscaling.min

    def dump_for_digest(self) -> str:
        """Return the spec as JSON, without `desiredCapacity`. Every version of wdrip gives the same text."""
        exclude = find_defaults(self, _DIGESTED_IF_SET)
        exclude["infra"]["desired_capacity"] = True
        # `encrypted: false` was the default in 0.6.0, which left it out.
        if self.infra.disk and not self.infra.disk.encrypted:
            exclude["infra"]["disk"]["encrypted"] = True
        for index, disk in enumerate(self.infra.data_disks):
            if not disk.encrypted:
                exclude["infra"]["data_disks"][index]["encrypted"] = True
        return self.model_dump_json(exclude=exclude)

    @property
    def marks(self) -> NodeMarks:
        return NodeMarks(labels=self.labels, taints=self.taints)

    @classmethod
    def read(cls, spec: Mapping[str, Any]) -> Self:
        """Parse a spec from the API server. Raises InvalidInput if the API server has accepted too much: it
        rounds the bounds of a number that is written as an integer, and its CRD may be another version's."""
        return read_document(cls, spec)

    @classmethod
    def read_valid_fields(cls, spec: Mapping[str, Any]) -> Self:
        """Parse a spec without its invalid fields. The size defaults to 0, and an invalid
        `deletionProtection` protects the pool."""
        valid: dict[str, Any] = {"infra": {"desiredCapacity": 0}}

        def add(target: dict[str, Any], source: Mapping[str, Any]) -> None:
            for key, value in source.items():
                before = dict(target)
                candidates = [value, before.get(key, {})] if isinstance(value, dict) else [value]
                for candidate in candidates:
                    target[key] = candidate
                    with suppress(InvalidInput):
                        cls.read(valid)
                        if candidate is not value:
                            add(candidate, value)
                        break
                else:
                    target.clear()
                    target.update(before)

        add(valid, spec)
        valid.setdefault("deletionProtection", "deletionProtection" in spec)
        return cls.read(valid)


class PoolPhase(StrEnum):
    """The state of a pool, in one word for `kubectl get nodepool`."""

    READY = "Ready"
    GROWING = "Growing"
    SHRINKING = "Shrinking"
    REPLACING = "Replacing"
    WAITING = "Waiting"
    """There is work that cannot be done now; the message says why."""
    REFUSED = "Refused"
    """The spec cannot be applied; the message says what to change."""
    DELETING = "Deleting"


class NodePoolStatus(Document):
    """The observed state of a pool."""

    observed_generation: int = Field(alias="observedGeneration")
    replicas: int
    ready_replicas: int = Field(alias="readyReplicas")
    up_to_date_replicas: int = Field(default=0, alias="upToDateReplicas")
    phase: PoolPhase
    message: Text = ""
    """What wdrip is doing or waiting for."""
    instance_type: str = Field(default="", alias="instanceType")
    """The type selected by cpu and memory."""
    blocking_budget: str = Field(default="", alias="blockingBudget")
    """`namespace/name` of the PodDisruptionBudget that blocks a drain."""
    autoscaling_reason: Text = Field(default="", alias="autoscalingReason")
    """Why the autoscaler last scaled the pool, or why it did not."""
    conditions: list[Condition] = Field(default_factory=list)


class AutoscalingMemory(Document):
    """The autoscaler's state for one pool, stored from one pass to the next."""

    under_used_since: dict[str, datetime] = Field(default_factory=dict)
    """By Node name, from the autoscaler's last decision."""
    in_vain: tuple[str, ...] = ()
    """UIDs of pending pods that a new machine did not help, from the autoscaler's last decision."""
    grew: datetime | None = None
    """When the autoscaler last scaled the pool up."""
    shrank: datetime | None = None
    """When it last scaled the pool down."""
