"""The stages of a recovery: in which order they go, and what planning must know of each.

What carries them out is described in workflows/recovery/stages.py.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from wdrip.models.recovery.plan import SizesChoice, Stage


@dataclass(frozen=True)
class StageTraits:
    """What planning must know of a stage."""

    needs: frozenset[Stage] = frozenset()
    """Without these it must not begin."""
    disruptive: bool = False
    """What still runs notices it. It has an undo."""
    destructive: bool = False
    """It cannot be taken back: afterwards the old data exist in backups only."""
    later: bool = False
    """It follows when the cluster serves and is kept again, because it may take long."""


_PROVEN = frozenset({Stage.BUILD_MASTER, Stage.PROVE_BACKUP, Stage.RESTORE_ETCD})
_PROVEN_API = _PROVEN | {Stage.CHECK_API}
_SWITCHED = frozenset({Stage.SWITCH_ENDPOINT})

TRAITS: Mapping[Stage, StageTraits] = {
    Stage.PAUSE_AUTOMATION: StageTraits(),
    Stage.BACK_UP_TARGET: StageTraits(),
    Stage.STAGE_IDENTITY: StageTraits(),
    Stage.BUILD_MASTER: StageTraits(needs=frozenset({Stage.STAGE_IDENTITY})),
    Stage.PROVE_BACKUP: StageTraits(needs=frozenset({Stage.BUILD_MASTER})),
    Stage.RESTORE_ETCD: StageTraits(needs=frozenset({Stage.PROVE_BACKUP})),
    Stage.LOOK_AGAIN: StageTraits(),
    Stage.SET_OLD_ASIDE: StageTraits(needs=_PROVEN, disruptive=True),
    Stage.START_CONTROL_PLANE: StageTraits(needs=_PROVEN),
    Stage.CLEAN_STALE: StageTraits(needs=frozenset({Stage.START_CONTROL_PLANE})),
    Stage.CHECK_API: StageTraits(needs=frozenset({Stage.CLEAN_STALE})),
    Stage.ADOPT_IDENTITY: StageTraits(needs=_PROVEN, disruptive=True),
    Stage.SWITCH_ENDPOINT: StageTraits(
        needs=_PROVEN_API | {Stage.ADOPT_IDENTITY, Stage.SET_OLD_ASIDE}, disruptive=True
    ),
    Stage.BIND_ADDONS: StageTraits(),
    Stage.BIND_TO_TARGET: StageTraits(),
    Stage.WRITE_SIZES: StageTraits(needs=_SWITCHED),
    Stage.RENEW_WATCHERS: StageTraits(),
    Stage.AWAIT_WORKERS: StageTraits(),
    Stage.SEE_ADDONS: StageTraits(),
    Stage.RESUME_AUTOMATION: StageTraits(),
    Stage.GROW_MASTERS: StageTraits(needs=_SWITCHED, later=True),
    Stage.BACK_UP_RESULT: StageTraits(later=True),
    Stage.RETIRE_OLD_MACHINES: StageTraits(
        needs=_PROVEN_API | _SWITCHED | {Stage.BACK_UP_RESULT}, destructive=True, later=True
    ),
}


def list_stages(
    *, in_place: bool, sizes: SizesChoice = SizesChoice.NOW, only_while_lost: bool = False
) -> tuple[Stage, ...]:
    """The stages of a recovery in their order: build beside the old machines, verify, switch, then clean up.

    only_while_lost: directly before anything that still runs is disturbed, the recovery checks whether the
    quorum is still lost.

    In place, the old masters are set aside before the new control plane starts to act on the same Nodes. Onto
    another cluster, the target's own masters serve until just before the switch, but not longer: a machine
    still in service afterwards would be taken for one of the recovered cluster.
    """
    stages: list[tuple[Stage, bool]] = [
        (Stage.PAUSE_AUTOMATION, True),
        (Stage.BACK_UP_TARGET, not in_place),
        (Stage.STAGE_IDENTITY, True),
        (Stage.BUILD_MASTER, True),
        (Stage.PROVE_BACKUP, True),
        (Stage.RESTORE_ETCD, True),
        (Stage.SET_OLD_ASIDE, in_place),
        (Stage.START_CONTROL_PLANE, True),
        (Stage.CLEAN_STALE, True),
        (Stage.CHECK_API, True),
        (Stage.SET_OLD_ASIDE, not in_place),
        (Stage.ADOPT_IDENTITY, True),
        (Stage.SWITCH_ENDPOINT, True),
        (Stage.BIND_ADDONS, True),
        (Stage.BIND_TO_TARGET, not in_place),
        (Stage.WRITE_SIZES, sizes is SizesChoice.NOW),
        (Stage.RENEW_WATCHERS, in_place),
        (Stage.AWAIT_WORKERS, in_place),
        (Stage.SEE_ADDONS, True),
        (Stage.RESUME_AUTOMATION, True),
        (Stage.GROW_MASTERS, True),
        (Stage.BACK_UP_RESULT, True),
        (Stage.RETIRE_OLD_MACHINES, True),
    ]
    chosen = [stage for stage, wanted in stages if wanted]
    if only_while_lost:
        first = next(place for place, stage in enumerate(chosen) if TRAITS[stage].disruptive)
        chosen.insert(first, Stage.LOOK_AGAIN)
    return tuple(chosen)


def missing_prerequisites(stage: Stage, done: Collection[Stage]) -> frozenset[Stage]:
    """What must have been done before `stage` and was not. The workflow asks this before every stage."""
    return TRAITS[stage].needs - set(done)
