"""The MasterSet's status: for `kubectl get masterset`, and to explain why it waits."""

from collections.abc import Iterable

from pydantic import Field

from wdrip.models.api.conditions import Condition, ConditionType, Reason
from wdrip.models.backup.health import BackupHealth
from wdrip.models.base.parsing import Document
from wdrip.models.base.text import Text
from wdrip.models.observation.addon import AddonHealth
from wdrip.models.reconcile.decision import Act, Decision, QuorumLost, Settled, Wait
from wdrip.models.reconcile.master_replicas import check_replicas
from wdrip.planning.certificates import describe_expiry, is_ending
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.etcd.consistency import describe_data_difference
from wdrip.planning.etcd.space import describe_database_size, is_nearly_full
from wdrip.planning.healing import problems
from wdrip.planning.pools.status import with_transition_times


class MasterSetStatus(Document):
    """Observed state, and why it is not yet the desired one."""

    observed_generation: int = Field(alias="observedGeneration")
    replicas: int
    """Master machines."""
    ready_replicas: int = Field(alias="readyReplicas")
    """Masters that are complete, healthy and behind the load balancer."""
    phase: str
    """`Ready`, `Working`, `Waiting`, `Refused` or `QuorumLost`."""
    message: Text = ""
    """What wdrip does or waits for, in words."""
    conditions: list[Condition] = Field(default_factory=list)


def masters_status(
    plane: ControlPlane,
    decision: Decision,
    previous: Iterable[Condition] = (),
    backups: BackupHealth | None = None,
    addons: AddonHealth | None = None,
) -> MasterSetStatus:
    """The status after an observation. decision: on the masters. previous: the MasterSet's present
    conditions. backups: how well the cluster is backed up; None when unknown, and then not reported. addons:
    their health after the latest recovery; None when there was none.

    The observation must have a MasterSet.
    """
    wanted = plane.observation.master_set
    if wanted is None:
        raise ValueError("the observation has no MasterSet")
    verdict = check_replicas(wanted.replicas)
    ready = len(plane.serving)
    phase = Reason.REFUSED if not verdict.accepted else _phase(decision)
    reason = verdict.message if not verdict.accepted else getattr(decision, "reason", "")
    conditions = [
        Condition(
            type=ConditionType.READY,
            status="True" if phase == Reason.READY and ready == wanted.replicas else "False",
            reason=decision.reason_code if isinstance(decision, Wait) else phase,
            message=reason,
        ),
        Condition(
            type=ConditionType.ACCEPTED,
            status="True" if verdict.accepted else "False",
            reason=verdict.reason,
            message=verdict.message,
        ),
    ]
    conditions += [
        Condition(
            type=kind, status="True" if health.ok else "False", reason=health.reason, message=health.message
        )
        for kind, health in ((ConditionType.BACKED_UP, backups), (ConditionType.ADDONS_RECOVERED, addons))
        if health is not None
    ]
    if certificates := plane.memory.certificates:
        ending = is_ending(certificates, plane.at)
        conditions.append(
            Condition(
                type=ConditionType.CERTIFICATES_VALID,
                status="False" if ending else "True",
                reason=Reason.EXPIRING if ending else Reason.VALID,
                message=describe_expiry(certificates, plane.at),
            )
        )
    if deleted := plane.memory.deleted_addons:
        message = f"deleted, and not recreated: {', '.join(deleted)}"
        conditions.append(
            Condition(
                type=ConditionType.ADDONS_PRESENT, status="False", reason=Reason.DELETED, message=message
            )
        )
    if starved := _starved(plane):
        conditions.append(
            Condition(
                type=ConditionType.MEMORY_SUFFICES,
                status="False",
                reason=Reason.OUT_OF_MEMORY,
                message=starved,
            )
        )
    if disagreement := plane.observation.disagreement:
        conditions.append(
            Condition(
                type=ConditionType.ETCD_REPORTS_AGREE,
                status="False",
                reason=Reason.REPORTS_DIFFER,
                message=disagreement,
            )
        )
    conditions += [*_of_controllers(plane), *_of_joins(plane), *_of_etcd(plane)]
    return MasterSetStatus(
        observed_generation=wanted.generation,
        replicas=len(plane.masters),
        ready_replicas=ready,
        phase=phase,
        message=reason or verdict.message,
        conditions=with_transition_times(conditions, previous, wanted.generation, plane.at),
    )


def _starved(plane: ControlPlane) -> str:
    """Which masters have killed processes, such as etcd, because their memory was full; empty: none.

    These start again within seconds, so that they may be healthy at each observation.
    """
    nodes = [(each.id, each.node) for each in plane.masters]
    ended = [f"{', '.join(node.oom_killed)} on {id_}" for id_, node in nodes if node and node.oom_killed]
    if not ended:
        return ""
    return f"a machine recently ran out of memory and killed processes: {'; '.join(ended)}"


def _of_controllers(plane: ControlPlane) -> list[Condition]:
    kind = ConditionType.CONTROLLERS_RUNNING
    if message := problems.describe_controllers(plane.observation, plane.memory):
        return [Condition(type=kind, status="False", reason=Reason.CONTROLLERS_STALLED, message=message)]
    if names := plane.memory.unelected:
        message = f"wdrip cannot observe what runs without its leader lease: {', '.join(names)}"
        return [Condition(type=kind, status="Unknown", reason=Reason.NOT_ELECTED, message=message)]
    if plane.observation.leaders is None:
        return []
    return [Condition(type=kind, status="True", reason=Reason.LEASES_RENEWED, message="")]


def _of_joins(plane: ControlPlane) -> list[Condition]:
    return [
        Condition(type=ConditionType.JOINABLE, status="False", reason=problem.reason, message=problem.message)
        for problem in problems.find_problems(plane.observation, plane.memory)
        if problem.reason != Reason.CONTROLLERS_STALLED
    ][:1]


def _of_etcd(plane: ControlPlane) -> list[Condition]:
    """Of its database: whether it has space, and whether all members have the same data."""
    members = plane.members
    found = []
    if size := describe_database_size(members):
        enough = not any(map(is_nearly_full, members))
        reason = Reason.FULL if plane.is_full else Reason.ENOUGH if enough else Reason.NEARLY_FULL
        found.append(
            Condition(
                type=ConditionType.ETCD_HAS_SPACE,
                status="True" if reason == Reason.ENOUGH else "False",
                reason=reason,
                message=f"the database has {size}",
            )
        )
    if difference := describe_data_difference(members, plane.memory.different_members):
        found.append(
            Condition(
                type=ConditionType.ETCD_CONSISTENT,
                status="False",
                reason=Reason.DATA_DIFFERS,
                message=difference,
            )
        )
    elif plane.memory.comparison_failed and len(members) > 1:
        words = "the members' data could not be compared, and wdrip tries again each hour; "
        words += "see /var/lib/wdrip/operations/compare-etcd-data/log on the masters"
        found.append(
            Condition(
                type=ConditionType.ETCD_CONSISTENT,
                status="Unknown",
                reason=Reason.NOT_COMPARED,
                message=words,
            )
        )
    return found


def _phase(decision: Decision) -> str:
    match decision:
        case Settled():
            return Reason.READY
        case Act():
            return Reason.WORKING
        case QuorumLost():
            return Reason.QUORUM_LOST
        case Wait():
            return Reason.WAITING
