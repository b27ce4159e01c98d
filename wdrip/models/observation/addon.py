"""The add-ons of a cluster (the DaemonSets and Deployments of kube-system) and their health."""

from typing import Literal

from pydantic import BaseModel, ConfigDict, Field

from wdrip.models.base.text import MAX_TEXT_LENGTH
from wdrip.models.observation.workload import Selector

ADMISSION_BLOCKS = "AdmissionBlocks"
"""`AddonHealth.reason` of an admission rule from which the cluster cannot free itself."""


class _Model(BaseModel):
    model_config = ConfigDict(extra="forbid", frozen=True)


class Addon(_Model):
    """A DaemonSet or Deployment."""

    kind: Literal["DaemonSet", "Deployment"]
    name: str
    selector: Selector
    wanted: int
    """How many pods it should have: replicas, or matching Nodes for a DaemonSet."""
    observed: bool = True
    """Whether its controller has observed the current generation; until then `wanted` may be outdated."""

    @property
    def title(self) -> str:
        """E.g. `DaemonSet kube-proxy`."""
        return f"{self.kind} {self.name}"


class AddonContainer(_Model):
    """A container of an add-on's pod."""

    name: str
    ready: bool = False
    restarts: int = 0
    run: str = ""
    """Identifies the current run; empty while it does not run."""
    waiting: str = ""
    """Why it does not run, e.g. `CrashLoopBackOff: back-off 10s restarting…`; empty when unknown."""
    ended: str = ""
    """How the previous run ended, e.g. `Error, exit code 1`; empty when there was none."""


class AddonPod(_Model):
    """A pod of kube-system."""

    name: str
    labels: dict[str, str] = Field(default_factory=dict)
    node: str = ""
    deleting: bool = False
    ready: bool = False
    unscheduled: str = ""
    """Why the scheduler found no Node for it; empty when it did, or has not tried yet."""
    containers: tuple[AddonContainer, ...] = ()


class AddonHealth(_Model):
    """The result of one check of the add-ons. The text stays the same as long as nothing changes."""

    ok: bool
    reason: str
    """One CamelCase word, as in a Kubernetes condition."""
    message: str
    """Names the unhealthy ones, with the reason."""


def addons_unknown(why: str) -> AddonHealth:
    """They could not be observed."""
    return AddonHealth(
        ok=False,
        reason="AddOnsUnknown",
        message=f"the add-ons could not be checked: {why}"[:MAX_TEXT_LENGTH],
    )


def recovery_unfinished(why: str) -> AddonHealth:
    """They are healthy, but a stage of the recovery is still being retried."""
    return AddonHealth(ok=False, reason="RecoveryUnfinished", message=why[:MAX_TEXT_LENGTH])
