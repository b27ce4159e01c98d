"""The add-ons of a cluster (the DaemonSets and Deployments of kube-system) and their health."""

from typing import Literal

from pydantic import BaseModel, ConfigDict, Field

from wdrip.models.api.conditions import Reason
from wdrip.models.base.text import MAX_TEXT_LENGTH
from wdrip.models.observation.workload import Selector


class _Model(BaseModel):
    model_config = ConfigDict(frozen=True)


class Addon(_Model):
    """A DaemonSet or Deployment."""

    kind: Literal["DaemonSet", "Deployment"]
    name: str
    selector: Selector
    wanted: int
    """The desired number of pods: replicas, or matching Nodes for a DaemonSet."""
    observed: bool = True
    """True if its controller has observed the current generation; until then `wanted` may be stale."""

    @property
    def title(self) -> str:
        return f"{self.kind} {self.name}"


class AddonContainer(_Model):
    """A container of an add-on's pod."""

    name: str
    ready: bool = False
    restarts: int = 0
    run: str = ""
    """Identifies the current run; empty while the container is not running."""
    waiting: str = ""
    """Why it is not running, e.g. `CrashLoopBackOff: back-off 10s restarting…`; empty if unknown."""
    ended: str = ""
    """How the previous run ended, e.g. `Error, exit code 1`; empty if there was none."""


class AddonPod(_Model):
    """A pod in kube-system."""

    name: str
    labels: dict[str, str] = Field(default_factory=dict)
    node: str = ""
    deleting: bool = False
    ready: bool = False
    unscheduled: str = ""
    """Why the scheduler found no Node for it; empty if it found one, or has not tried yet."""
    containers: tuple[AddonContainer, ...] = ()


class AddonHealth(_Model):
    """The result of one check of the add-ons. The message stays the same as long as nothing changes."""

    ok: bool
    reason: str
    """A `Reason` of the condition `AddOnsRecovered`."""
    message: str
    """Names the unhealthy add-ons and their problems."""


def addons_unknown(error: str) -> AddonHealth:
    """Return the result of a check that could not observe the add-ons."""
    message = f"the add-ons could not be checked: {error}"
    return AddonHealth(ok=False, reason=Reason.ADDONS_UNKNOWN, message=message[:MAX_TEXT_LENGTH])


def recovery_unfinished(message: str) -> AddonHealth:
    """Return the result for healthy add-ons while a stage of the recovery is still being retried."""
    return AddonHealth(ok=False, reason=Reason.RECOVERY_UNFINISHED, message=message[:MAX_TEXT_LENGTH])
