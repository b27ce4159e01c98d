"""Resource types: a schema of properties, attributes, and create, update, delete."""

from abc import ABC, abstractmethod
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, ClassVar

from localcloud.core.context import Context
from localcloud.core.errors import ApiError
from localcloud.network.backend import Network
from localcloud.ram.backend import Ram
from localcloud.ros.properties import Property, Schema

Tags = list[dict[str, str]]


@dataclass(frozen=True)
class Services:
    """What resource types operate on."""

    context: Context
    network: Network
    ram: Ram


@dataclass(frozen=True)
class Step:
    """One piece of work on one resource.

    token: the same when the work continues after a kill, so that a create whose answer was lost finds its
        resource again.
    properties: resolved and checked; for a delete those of the last create or update.
    tags: the stack's, for resources with tags.
    started: when the work was first started.
    """

    stack_id: str
    stack_name: str
    logical_id: str
    token: str
    properties: Mapping[str, Any]
    tags: Tags
    started: datetime
    physical_id: str = ""
    attributes: Mapping[str, Any] = field(default_factory=dict)

    def all_tags(self) -> Tags:
        """Return the stack's tags and the resource's own, which take precedence.

        Raises InvalidTagValue.Malformed (400) for a value with a prefix that VPC and CLB reserve.
        """
        merged = {tag["Key"]: tag.get("Value", "") for tag in self.tags}
        merged.update({tag["Key"]: tag.get("Value", "") for tag in self.properties.get("Tags", [])})
        for value in merged.values():
            if value.startswith(("acs:", "aliyun")):
                raise ApiError(400, "InvalidTagValue.Malformed", f"The tag value {value!r} is not valid.")
        return [{"Key": key, "Value": value} for key, value in merged.items()]


@dataclass(frozen=True)
class ResourceResult:
    """The result of a create or update: the physical ID and the attributes."""

    physical_id: str
    attributes: Mapping[str, Any] = field(default_factory=dict)


class ResourceType(ABC):
    """One type. All methods raise ApiError with the codes of the service that they call.

    name: as templates write it, e.g. `ALIYUN::ECS::VPC`.
    attributes: available to Fn::GetAtt.
    tagged_kind: the kind of its records in the store, if they have tags.
    waits: whether create only waits, and so may be aborted at once.
    """

    name: ClassVar[str]
    properties: ClassVar[Schema]
    attributes: ClassVar[frozenset[str]] = frozenset()
    tagged_kind: ClassVar[str] = ""
    waits: ClassVar[bool] = False

    def __init__(self, services: Services) -> None:
        self.network = services.network
        self.ram = services.ram
        self.context = services.context

    def check(self, properties: Mapping[str, Any]) -> str | None:  # noqa: ARG002
        """Return why these properties are not valid together, or None. Values may be UNKNOWN."""
        return None

    def propagate_tags(self, step: Step) -> None:
        """Give an existing resource the stack's current tags, as UpdateStack does."""
        store = self.context.store
        if self.tagged_kind and (record := store.get(self.tagged_kind, step.physical_id)):
            store.put(self.tagged_kind, step.physical_id, {**record, "Tags": step.all_tags()})

    @abstractmethod
    async def create(self, step: Step) -> ResourceResult:
        """Create the resource, or find the one that an earlier attempt with this token created."""

    async def update(self, step: Step, changed: frozenset[str]) -> ResourceResult:
        """Update the resource to `step.properties`; only called when every changed property is updatable."""
        raise NotImplementedError(f"{self.name} declares updatable properties {sorted(changed)} only in part")

    @abstractmethod
    async def delete(self, step: Step) -> None:
        """Remove the resource; one that is already gone is not an error."""


def tags_property() -> Property:
    """Return the `Tags` property: at most 20 pairs, Key required."""
    pair = {"Key": Property(required=True, minimum=1, maximum=128), "Value": Property(maximum=128)}
    return Property("list", maximum=20, items=Property("map", fields=pair))


def not_emulated(*names: str) -> dict[str, Property]:
    """Declare real properties that this cloud does not emulate."""
    return {name: Property("any", emulated=False) for name in names}


def ignore_gone(error: ApiError) -> None:
    """Ignore a 404 `…NotFound…` or `EntityNotExist…`; raise every other error again."""
    if error.status == 404 or "NotFound" in error.code or error.code.startswith("EntityNotExist"):
        return
    raise error
