"""A node pool: the `spec` that a person writes, and the `status` that wdrip writes.

The spec accepts exactly what the schema of the definition (`wdrip/models/api/resources.py`) accepts. What a
schema cannot express, for example min ≤ max, is checked by `wdrip/planning/pools/spec.py` and reported in a
condition.
"""

from collections.abc import Mapping
from datetime import datetime
from enum import StrEnum
from typing import Annotated, Any, Literal, Self

from pydantic import BeforeValidator, Field, Strict, StringConstraints, model_validator

from wdrip.models.api.conditions import Condition
from wdrip.models.base import patterns
from wdrip.models.base.parsing import Document, field_error, read_document
from wdrip.models.base.patterns import anchor
from wdrip.models.base.text import Text
from wdrip.models.config.cluster import Disk

MOST_MACHINES = 1000
"""The most machines of one pool."""

MOST_ZONES = 8
"""As many as fit into a cluster (`wdrip/planning/create/vswitches.py`)."""

MOST_TAGS = 16
"""ECS allows 20 tags on a machine; four are wdrip's own."""

MOST_CPU = 1024
"""Virtual CPUs: more than the largest instance type has."""

MOST_MEMORY = 24576
"""GiB: more than the largest instance type has."""

MOST_TAINTS = 32
MOST_LABELS = 64
MOST_ARGUMENTS = 64

DRAIN_SECONDS = 900
"""Default of `drain.timeoutSeconds`: 15 minutes, as in kOps."""

MAX_DRAIN_SECONDS = 86400

TAG_VALUE_LENGTH = 128
ARGUMENT_VALUE_LENGTH = 1024
IDENTIFIER_LENGTH = 253

SIZE_REMEDY = "set the number of machines, or add `autoscaling` with min and max"

Effect = Literal["NoSchedule", "PreferNoSchedule", "NoExecute"]
EFFECTS: tuple[Effect, ...] = ("NoSchedule", "PreferNoSchedule", "NoExecute")

OnTimeout = Literal["Stop", "Delete"]
ON_TIMEOUT: tuple[OnTimeout, ...] = ("Stop", "Delete")

_Count = Annotated[int, Strict(), Field(ge=0, le=MOST_MACHINES)]

_NullIsEmpty = BeforeValidator(lambda value: "" if value is None else value)
"""The CRD must accept null wherever it accepts an empty string (see `wdrip/models/api/resources.py`)."""

_LabelValue = Annotated[str, StringConstraints(pattern=anchor(patterns.LABEL_VALUE)), _NullIsEmpty]
_TagValue = Annotated[str, StringConstraints(max_length=TAG_VALUE_LENGTH), _NullIsEmpty]
_ArgumentValue = Annotated[
    str,
    StringConstraints(pattern=anchor(patterns.ARGUMENT_VALUE), max_length=ARGUMENT_VALUE_LENGTH),
    _NullIsEmpty,
]
_Zone = Annotated[str, StringConstraints(pattern=anchor(patterns.REGION_OR_ZONE))]


class PoolInfrastructure(Document):
    """`spec.infra`: the machines of the pool."""

    desired_capacity: _Count | None = Field(
        default=None, alias="desiredCapacity", exclude_if=lambda number: number is None
    )
    """May be missing only beside `autoscaling`."""
    cpu: Annotated[int, Strict(), Field(ge=1, le=MOST_CPU)] | None = None
    """Virtual CPUs of each machine; with `memory` it chooses the instance type."""
    memory: Annotated[int, Strict(), Field(ge=1, le=MOST_MEMORY)] | None = None
    """GiB of each machine."""
    instance_type: Annotated[str, StringConstraints(pattern=anchor(patterns.INSTANCE_TYPE))] | None = Field(
        default=None, alias="instanceType"
    )
    """Chosen by name; cpu and memory, if given as well, must match this type."""
    image_id: Annotated[str, StringConstraints(pattern=anchor(patterns.IMAGE_OR_NONE)), _NullIsEmpty] = Field(
        default="", alias="imageId"
    )
    """The cluster's own image when empty."""
    zones: Annotated[list[_Zone], Field(max_length=MOST_ZONES)] = Field(default_factory=list)
    """Zones to spread over; those of the cluster when empty."""
    disk: Disk | None = None
    """System disk; the cluster's own when missing."""
    tags: Annotated[dict[str, _TagValue], Field(max_length=MOST_TAGS)] = Field(default_factory=dict)
    """Tags of the machines, in addition to those of wdrip."""


class Taint(Document):
    """A taint that the pool's Nodes are registered with."""

    key: Annotated[str, StringConstraints(pattern=anchor(patterns.LABEL_KEY))]
    value: _LabelValue = ""
    effect: Effect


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
    """`Stop`: the machine is kept and uncordoned, and retried later. `Delete`: it is deleted, with the pods
    that a PodDisruptionBudget still blocks."""


class NodePoolSpec(Document):
    """What a person asks for."""

    id: Annotated[str, StringConstraints(max_length=IDENTIFIER_LENGTH), _NullIsEmpty] = ""
    """An identifier of the person's own; wdrip only keeps it."""
    infra: PoolInfrastructure
    labels: Annotated[dict[str, _LabelValue], Field(max_length=MOST_LABELS)] = Field(default_factory=dict)
    taints: Annotated[list[Taint], Field(max_length=MOST_TAINTS)] = Field(default_factory=list)
    kubelet_arguments: Annotated[dict[str, _ArgumentValue], Field(max_length=MOST_ARGUMENTS)] = Field(
        default_factory=dict, alias="kubeletArguments"
    )
    """Flags of the kubelet without the leading hyphens, e.g. `{"max-pods": "64"}`."""
    autoscaling: AutoscalingBounds | None = None
    drain: DrainPolicy = Field(default_factory=DrainPolicy)
    deletion_protection: Annotated[bool, Strict()] = Field(
        default=False, alias="deletionProtection", exclude_if=lambda protected: not protected
    )
    """A deletion of the pool waits until this is turned off."""

    @model_validator(mode="after")
    def _require_size(self) -> Self:
        if self.infra.desired_capacity is None and self.autoscaling is None:
            raise field_error("is missing", SIZE_REMEDY, "infra.desiredCapacity")
        return self

    @property
    def requested(self) -> int:
        """`desiredCapacity`, or `autoscaling.min` without it. An autoscaled pool may have more machines, see
        `wdrip/planning/pools/size.py`."""
        if self.infra.desired_capacity is not None:
            return self.infra.desired_capacity
        if self.autoscaling is None:
            raise ValueError("the spec has neither desiredCapacity nor autoscaling")
        return self.autoscaling.min

    @classmethod
    def read(cls, spec: Mapping[str, Any]) -> Self:
        """The spec as the API server returns it. Raises InvalidInput when an older or newer definition
        accepted something that this version does not know."""
        return read_document(cls, spec)


class PoolPhase(StrEnum):
    """The state of a pool, in one word for `kubectl get nodepool`."""

    READY = "Ready"
    GROWING = "Growing"
    SHRINKING = "Shrinking"
    REPLACING = "Replacing"
    WAITING = "Waiting"
    """There is something to do that cannot be done now; the message says why."""
    REFUSED = "Refused"
    """The spec cannot be carried out; the message says what to change."""
    DELETING = "Deleting"


class NodePoolStatus(Document):
    """The observed state of a pool."""

    observed_generation: int = Field(alias="observedGeneration")
    replicas: int
    ready_replicas: int = Field(alias="readyReplicas")
    phase: PoolPhase
    message: Text = ""
    """What it waits for, for people."""
    instance_type: str = Field(default="", alias="instanceType")
    """The one that cpu and memory chose."""
    blocking_budget: str = Field(default="", alias="blockingBudget")
    """`namespace/name` of the PodDisruptionBudget that blocks a drain."""
    autoscaling_reason: Text = Field(default="", alias="autoscalingReason")
    """The reason of the autoscaler's last decision, also when it does nothing."""
    conditions: list[Condition] = Field(default_factory=list)


class AutoscalingMemory(Document):
    """What is remembered about a pool's autoscaling from one pass to the next."""

    under_used_since: dict[str, datetime] = Field(default_factory=dict)
    """By name of the Node, from the last verdict."""
    in_vain: tuple[str, ...] = ()
    """Uids of pods that a new machine did not help, from the last verdict."""
    grew: datetime | None = None
    """When the autoscaler last made the pool larger."""
    shrank: datetime | None = None
    """When it last made it smaller."""
