"""The order and prerequisites of a recovery's stages. workflows/recovery/stages.py has their activities."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from wdrip.models.recovery.plan import RecoveryPlan, SizesChoice, Stage


@dataclass(frozen=True)
class StageTraits:
    """What a planner must know about a stage."""

    needs: frozenset[Stage] = frozenset()
    """Stages that must have finished before this one begins."""
    disruptive: bool = False
    """True if the stage affects what is still running, but can be rolled back."""
    destructive: bool = False
    """True if the stage cannot be rolled back: afterwards the old data exists only in backups."""
    later: bool = False
    """True if the stage may take long, and so runs after the cluster is serving and reconciled again."""


_RESTORED = frozenset({Stage.BUILD_MASTER, Stage.PROVE_BACKUP, Stage.RESTORE_ETCD})
_API_CHECKED = _RESTORED | {Stage.CHECK_API}
_SWITCHED = frozenset({Stage.SWITCH_ENDPOINT})

TRAITS: Mapping[Stage, StageTraits] = {
    Stage.PAUSE_AUTOMATION: StageTraits(),
    Stage.BACK_UP_TARGET: StageTraits(),
    Stage.STAGE_IDENTITY: StageTraits(),
    Stage.BUILD_MASTER: StageTraits(needs=frozenset({Stage.STAGE_IDENTITY})),
    Stage.PROVE_BACKUP: StageTraits(needs=frozenset({Stage.BUILD_MASTER})),
    Stage.RESTORE_ETCD: StageTraits(needs=frozenset({Stage.PROVE_BACKUP})),
    Stage.CATCH_UP: StageTraits(needs=_RESTORED),
    Stage.LOOK_AGAIN: StageTraits(),  # Confirms that the quorum is still lost.
    Stage.TAKE_LAST_CHANGES: StageTraits(needs=_RESTORED | {Stage.CATCH_UP}, disruptive=True),
    Stage.SET_OLD_ASIDE: StageTraits(needs=_RESTORED, disruptive=True),
    Stage.START_CONTROL_PLANE: StageTraits(needs=_RESTORED),
    Stage.CLEAN_STALE: StageTraits(needs=frozenset({Stage.START_CONTROL_PLANE})),
    Stage.CHECK_API: StageTraits(needs=frozenset({Stage.CLEAN_STALE})),
    Stage.ADOPT_IDENTITY: StageTraits(needs=_RESTORED, disruptive=True),
    Stage.SWITCH_ENDPOINT: StageTraits(
        needs=_API_CHECKED | {Stage.ADOPT_IDENTITY, Stage.SET_OLD_ASIDE}, disruptive=True
    ),
    Stage.BIND_ADDONS: StageTraits(),
    Stage.BIND_TO_TARGET: StageTraits(),
    Stage.WRITE_SIZES: StageTraits(needs=_SWITCHED),
    Stage.RENEW_WATCHERS: StageTraits(),
    Stage.AWAIT_WORKERS: StageTraits(),
    Stage.SEE_ADDONS: StageTraits(),  # Checks that the add-ons are healthy.
    Stage.RESUME_AUTOMATION: StageTraits(),
    Stage.GROW_MASTERS: StageTraits(needs=_SWITCHED, later=True),
    Stage.BACK_UP_RESULT: StageTraits(later=True),
    Stage.RETIRE_OLD_MACHINES: StageTraits(
        needs=_API_CHECKED | _SWITCHED | {Stage.BACK_UP_RESULT}, destructive=True, later=True
    ),
}


def list_stages(
    *, in_place: bool, sizes: SizesChoice = SizesChoice.NOW, only_while_lost: bool = False
) -> tuple[Stage, ...]:
    """Return the stages in order: build next to the old machines, verify, switch, then clean up.

    only_while_lost: confirm that the quorum is still lost just before the first disruptive stage.

    In a recovery in place, the old masters are stopped before the new control plane acts on the same Nodes.
    With another cluster's backup, they are stopped just before the switch: a machine still in service
    afterwards would be mistaken for one of the recovered cluster.
    """
    stages: list[tuple[Stage, bool]] = [
        (Stage.PAUSE_AUTOMATION, True),
        (Stage.BACK_UP_TARGET, not in_place),
        (Stage.STAGE_IDENTITY, True),  # Prepare the recovered cluster's secrets.
        (Stage.BUILD_MASTER, True),
        (Stage.PROVE_BACKUP, True),  # Test-restore the backup.
        (Stage.RESTORE_ETCD, True),
        (Stage.SET_OLD_ASIDE, in_place),  # Stop the machines that are replaced.
        (Stage.START_CONTROL_PLANE, True),
        (Stage.CLEAN_STALE, True),
        (Stage.CHECK_API, True),
        (Stage.SET_OLD_ASIDE, not in_place),
        (Stage.ADOPT_IDENTITY, True),
        (Stage.SWITCH_ENDPOINT, True),
        (Stage.BIND_ADDONS, True),
        (Stage.BIND_TO_TARGET, not in_place),
        (Stage.WRITE_SIZES, sizes is SizesChoice.NOW),
        (Stage.RENEW_WATCHERS, in_place),  # Restart the components that have seen newer revisions.
        (Stage.AWAIT_WORKERS, in_place),
        (Stage.SEE_ADDONS, True),  # Check that the add-ons are healthy.
        (Stage.RESUME_AUTOMATION, True),
        (Stage.GROW_MASTERS, True),
        (Stage.BACK_UP_RESULT, True),
        (Stage.RETIRE_OLD_MACHINES, True),
    ]
    chosen = [stage for stage, wanted in stages if wanted]
    if only_while_lost:
        first = next(position for position, stage in enumerate(chosen) if TRAITS[stage].disruptive)
        chosen.insert(first, Stage.LOOK_AGAIN)  # Confirm that the quorum is still lost.
    return tuple(chosen)


def with_last_changes(plan: RecoveryPlan) -> RecoveryPlan:
    """Add the stages that copy the old masters' changes, if the plan is for the cluster's own newest state.

    They come before any API server runs on the new master, so they undo nothing that the recovery writes.
    """
    if not plan.takes_last_changes:
        return plan
    steps = list(plan.steps)
    steps.insert(steps.index(Stage.RESTORE_ETCD) + 1, Stage.CATCH_UP)
    steps.insert(steps.index(Stage.SET_OLD_ASIDE), Stage.TAKE_LAST_CHANGES)
    return plan.model_copy(update={"steps": tuple(steps)})


def missing_prerequisites(stage: Stage, done: Collection[Stage]) -> frozenset[Stage]:
    """Return the stages that must precede `stage` and are not done. Checked before every stage."""
    return TRAITS[stage].needs - set(done)
