"""Sample problems and times."""

from datetime import timedelta

from tests.receivers import T0
from wdrip.models.base.event_kind import EventKind as Kind
from wdrip.models.reconcile.problem import Problem

DOWN = Problem(kind=Kind.UNHEALTHY, reason="ApiUnreachable", message="the API server is down")
LOST = Problem(kind=Kind.UNHEALTHY, reason="QuorumLost", message="no quorum", urgent=True)


def at(minutes: float):
    return T0 + timedelta(minutes=minutes)
