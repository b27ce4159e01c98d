"""The planned objects with their content. They are stored only encrypted, and never enter a payload."""

from typing import Any

from pydantic import BaseModel, ConfigDict

from wdrip.models.objects.reports import PlannedObject

FIELD_MANAGER = "wdrip-restore"
"""Marks the objects that a restore has written, so that a retry recognizes them."""


class _Model(BaseModel):
    model_config = ConfigDict(frozen=True, hide_input_in_errors=True)


class Owner(_Model):
    """An owner of the backup's object."""

    reference: dict[str, Any]
    """The owner reference, with the old uid."""
    path: str
    """Where the owner is now if it exists; empty if its kind is unknown."""


class Binding(_Model):
    """The volume that a claim gets again."""

    path: str
    storage: str
    old_claim: tuple[str, str]


class Expectation(_Model):
    """When a restored workload counts as Ready, beyond what its own spec says."""

    pods: int = 0
    """For a custom resource: how many Ready pods it owned at the backup."""
    rolled_out: bool = True
    """False if its pods need not have the newest template, because they did not at the backup."""


class RestoreStep(_Model):
    """One object of a plan. The fields after `planned` are set only if it is written or checked."""

    resource: str
    planned: PlannedObject
    path: str = ""
    content: dict[str, Any] = {}
    notes: tuple[str, ...] = ()
    """What the result says of the object once it is restored."""
    shown_digest: str = ""
    """The digest of the object that the plan overwrites. No other is overwritten."""
    owners: tuple[Owner, ...] = ()
    managed_fields: tuple[dict[str, Any], ...] = ()
    """Who had written which fields."""
    binding: Binding | None = None
    allocations: tuple[str | int, ...] = ()
    """The cluster IPs and node ports that a Service had."""
    account: str = ""
    """The ServiceAccount that must exist before a token Secret does."""
    first_spec: dict[str, Any] | None = None
    """A spec without replicas that the workload's controller must see before it gets the real one."""
    status: dict[str, Any] | None = None
    """What to write to the status subresource as soon as the object exists."""
    is_autoscaled: bool = False
    """True if overwriting keeps the number of replicas, whatever it is by then."""
    expected: Expectation | None = None
    """Set for a workload whose readiness is checked."""
