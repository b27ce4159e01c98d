"""The `spec` of a NodePool, which users write, and its `status`, which wdrip writes.

The spec accepts exactly what the CRD's schema (`resources.py`) accepts. What a schema cannot express, such as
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

Effect = Literal["NoSchedule", "PreferNoSchedule", "NoExecute"]
EFFECTS: tuple[Effect, ...] = ("NoSchedule", "PreferNoSchedule", "NoExecute")

OnTimeout = Literal["Stop", "Delete"]
ON_TIMEOUT: tuple[OnTimeout, ...] = ("Stop", "Delete")

_Count = Annotated[int, Strict(), Field(ge=0, le=MAX_MACHINES)]

_CountOrPercentage = _Count | Annotated[str, StringConstraints(pattern=anchor(PERCENTAGE))]

_NullIsEmpty = BeforeValidator(lambda value: "" if value is None else value)
"""The CRD must accept null wherever it accepts an empty string (see `wdrip/models/api/resources.py`)."""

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
        default=None, alias="priceLimit", exclude_if=lambda limit: limit is None
    )
    """The highest hourly price of one instance, in the account's currency. None: any market price."""
    fallback: Annotated[bool, Strict()] = False
    """If True, pay-as-you-go instances are bought while no spot instance is available."""


class DataDisk(Disk):
    """An item of `spec.infra.dataDisks`. It has either `mountPath` or `containerStorage`."""

    mount_path: Annotated[str, StringConstraints(pattern=anchor(patterns.MOUNT_PATH))] | None = Field(
        default=None, alias="mountPath", exclude_if=lambda path: path is None
    )
    container_storage: Annotated[bool, Strict()] = Field(
        default=False, alias="containerStorage", exclude_if=lambda used: not used
    )
    """If True, the disk holds the directories of containerd and the kubelet."""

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
        default=None, alias="desiredCapacity", exclude_if=lambda number: number is None
    )
    """Optional only if the pool has `autoscaling`."""
    cpu: Annotated[int, Strict(), Field(ge=1, le=MAX_CPU)] | None = None
    """vCPUs of each machine; with `memory` it selects the instance type."""
    memory: Annotated[int, Strict(), Field(ge=1, le=MAX_MEMORY)] | None = None
    """GiB of each machine."""
    instance_type: Annotated[str, StringConstraints(pattern=anchor(patterns.INSTANCE_TYPE))] | None = Field(
        default=None, alias="instanceType"
    )
    """If cpu and memory are set too, they must match this type."""
    image_id: Annotated[str, StringConstraints(pattern=anchor(patterns.IMAGE_OR_NONE)), _NullIsEmpty] = Field(
        default="", alias="imageId"
    )
    """Empty: the cluster's image."""
    zones: Annotated[list[_Zone], Field(max_length=MAX_ZONES)] = Field(default_factory=list)
    """Empty: all zones of the cluster."""
    disk: Disk | None = None
    """The system disk. None: the cluster's disk settings."""
    data_disks: Annotated[list[DataDisk], Field(max_length=MAX_DATA_DISKS)] = Field(
        default_factory=list, alias="dataDisks", exclude_if=lambda disks: not disks
    )
    tags: Annotated[dict[str, _TagValue], Field(max_length=MAX_TAGS)] = Field(default_factory=dict)
    """ECS tags, in addition to wdrip's own."""
    spot: SpotOptions | None = Field(default=None, exclude_if=lambda spot: spot is None)
    """None: pay-as-you-go."""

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
    """`spec.strategy`: how outdated machines are replaced, as in a Deployment's rolling update."""

    max_surge: _CountOrPercentage = Field(default=1, alias="maxSurge")
    max_unavailable: _CountOrPercentage = Field(default=0, alias="maxUnavailable")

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

    min: _Count
    max: _Count


class DrainPolicy(Document):
    """`spec.drain`: how a machine is drained before it is deleted."""

    timeout_seconds: Annotated[int, Strict(), Field(ge=1, le=MAX_DRAIN_SECONDS)] = Field(
        default=DRAIN_SECONDS, alias="timeoutSeconds"
    )
    on_timeout: OnTimeout = Field(default="Stop", alias="onTimeout")
    """`Stop`: uncordon the Node and retry later. `Delete`: delete the machine, even with pods that a
    PodDisruptionBudget protects."""
    delete_local_volumes: Annotated[bool, Strict()] = Field(
        default=False, alias="deleteLocalVolumes", exclude_if=lambda consent: not consent
    )
    """If True, wdrip removes and replaces machines even if that destroys their local volumes."""
    workload_timeout_seconds: Annotated[int, Strict(), Field(ge=0, le=MAX_DRAIN_SECONDS)] = Field(
        default=WORKLOAD_SECONDS,
        alias="workloadTimeoutSeconds",
        exclude_if=lambda seconds: seconds == WORKLOAD_SECONDS,
    )
    """How long a rollout waits for evicted pods to be Ready again. With 0 it does not watch the workloads."""
    ignore_budgets: Annotated[list[_BudgetName], Field(max_length=MAX_IGNORED_BUDGETS)] = Field(
        default_factory=list, alias="ignoreBudgets", exclude_if=lambda budgets: not budgets
    )
    """`namespace/name` of the PodDisruptionBudgets that drains ignore."""


class NodePoolSpec(Document):
    """The desired state of a pool."""

    id: Annotated[str, StringConstraints(max_length=IDENTIFIER_LENGTH), _NullIsEmpty] = ""
    """For the user's own purposes; wdrip ignores it."""
    infra: PoolInfrastructure
    labels: Annotated[dict[str, _LabelValue], Field(max_length=MAX_LABELS)] = Field(default_factory=dict)
    taints: Annotated[list[Taint], Field(max_length=MAX_TAINTS)] = Field(default_factory=list)
    kubelet_arguments: Annotated[dict[str, _ArgumentValue], Field(max_length=MAX_ARGUMENTS)] = Field(
        default_factory=dict, alias="kubeletArguments"
    )
    """Flags of the kubelet without the leading hyphens, e.g. `{"max-pods": "64"}`."""
    setup: Annotated[str, StringConstraints(pattern=anchor(patterns.DNS_LABEL))] | None = Field(
        default=None, exclude_if=lambda name: name is None
    )
    """A name in the cluster's `nodeSetup.named`."""
    autoscaling: AutoscalingBounds | None = None
    drain: DrainPolicy = Field(default_factory=DrainPolicy)
    deletion_protection: Annotated[bool, Strict()] = Field(
        default=False, alias="deletionProtection", exclude_if=lambda protected: not protected
    )
    """While it is set, deleting the pool deletes no machine."""
    strategy: Strategy | None = Field(default=None, exclude_if=lambda strategy: strategy is None)
    """None: only an upgrade replaces machines, with the default limits."""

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
    def requested(self) -> int:
        """`desiredCapacity`, or `autoscaling.min` without it. An autoscaled pool may have more machines, see
        `wdrip/planning/pools/size.py`."""
        if self.infra.desired_capacity is not None:
            return self.infra.desired_capacity
        if self.autoscaling is None:
            raise ValueError("the spec has neither desiredCapacity nor autoscaling")
        return self.autoscaling.min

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
