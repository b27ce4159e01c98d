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
    """The owner's API path in the target cluster; empty if its kind is unknown."""


class Binding(_Model):
    """The PersistentVolume to which a restored claim is bound again."""

    path: str
    storage: str
    old_claim: tuple[str, str]


class Expectation(_Model):
    """The conditions for a restored workload to count as Ready, in addition to its own spec."""

    pods: int = 0
    """For a custom resource: how many Ready pods it owned at the backup."""
    rolled_out: bool = True
    """False if a rollout was unfinished at the backup, so that pods may have an older template."""


class RestoreStep(_Model):
    """One object of a plan. The fields after `planned` are set only if it is written or checked."""

    resource: str
    planned: PlannedObject
    path: str = ""
    content: dict[str, Any] = {}
    notes: tuple[str, ...] = ()
    """Notes to show in the result once the object is restored."""
    shown_digest: str = ""
    """The digest of the live object at planning time. An object that changed since is not overwritten."""
    owners: tuple[Owner, ...] = ()
    managed_fields: tuple[dict[str, Any], ...] = ()
    """The object's `metadata.managedFields` at the backup."""
    binding: Binding | None = None
    allocations: tuple[str | int, ...] = ()
    """The cluster IPs and node ports that a Service had."""
    account: str = ""
    """The ServiceAccount that must exist before this token Secret is created."""
    first_spec: dict[str, Any] | None = None
    """A temporary spec with zero replicas, which the controller must observe before the real spec."""
    status: dict[str, Any] | None = None
    """What to write to the status subresource as soon as the object exists."""
    is_autoscaled: bool = False
    """True if an autoscaler manages the workload, so that overwriting keeps its current replica count."""
    is_stranded: bool = False
    """True if the object existed at planning time, with references to owners that were deleted."""
    expected: Expectation | None = None
    """Set for a workload whose readiness is checked."""
