"""The CPU load of a master, which wdrip measures while the master is slow or unhealthy."""

from enum import StrEnum

from pydantic import AwareDatetime

from wdrip.models.base.workflow_state import WorkflowState


class ProcessLoad(WorkflowState):
    """The share of the CPU that a program had during a measurement."""

    running: float = 0
    """The average number of its threads that ran."""
    waiting: float = 0
    """The average number of its threads that were ready to run, but had to wait for a CPU."""
    stopped: bool = False
    """True if a signal has stopped it."""


class ApiProbe(StrEnum):
    """The result of a request from a master to its own API server."""

    ANSWERED = "answered"
    TIMED_OUT = "timed-out"
    UNKNOWN = "unknown"
    """The connection failed, as it does while the server starts, the response was an error, or the request
    has not ended yet."""


class LoadSample(WorkflowState):
    """What a master has reported about itself."""

    processes: dict[str, ProcessLoad]
    """By the name of the program. A program that does not run is absent."""
    api: ApiProbe = ApiProbe.UNKNOWN
    response_seconds: float | None = None
    """How long the API server took to respond, even with an error; None if it did not respond."""


class LoadCheck(WorkflowState):
    """What one observation has learned about the measurements of a master."""

    is_read: bool = False
    """True if the pending measurement has ended, or has had enough time to report."""
    sample: LoadSample | None = None
    """Its result; None if the master has reported nothing."""
    has_ended: bool = False
    started: str | None = None
    """The invocation id of a new measurement, or empty if the cloud rejected it. None if none was due."""
    is_spared: bool | None = None
    """True if etcd was not queried on the master because of its overload. None if it was not overloaded."""


class MasterLoad(WorkflowState):
    """What the measurements of a master have shown. A measurement has the time at which it was requested."""

    requested: AwareDatetime
    """The latest measurement."""
    invocation: str = ""
    """Its invocation id in Cloud Assistant, until it has ended."""
    checked: AwareDatetime | None = None
    """The latest measurement that was read, with or without a result."""
    answered: AwareDatetime | None = None
    """The latest measurement in which all services ran and the API server answered."""
    silent_since: AwareDatetime | None = None
    """The first measurement after `answered`. The API server may have answered others until then."""
    starved_since: AwareDatetime | None = None
    starved_at: AwareDatetime | None = None
    """The first and the latest measurement of the present overload; None if there is none."""
    is_easing: bool = False
    """True if the latest measurement of the overload found enough CPU. A second one ends the overload."""
    etcd_queried: AwareDatetime | None = None
    """When etcd was last queried on it although it was overloaded, with or without success."""
