"""A machine's record says what steps have made of it, whatever the log of attempts still has."""

from datetime import timedelta

from tests.wdrip.planning.pools.observations import NOW, a_pool, attempt, machine, ready, seen
from tests.world.planes import plane, record
from wdrip.errors import Denial
from wdrip.models.observation.cluster import Observed
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.cause import Cause
from wdrip.models.reconcile.machine import MachinePhase
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.credentials import forget_denied_attempts
from wdrip.planning.healing.workers import heal_workers
from wdrip.planning.reconcile.update import update_memory

WORKER = machine(1, minutes=2)
DAY = timedelta(days=1)


def observe(memory, nodes, after=timedelta(), machines=(WORKER,)):
    observation = seen([a_pool(1)], list(machines), nodes, at=NOW + after)
    memory = update_memory(memory, Observed(observation=observation), record(NOW), None, is_recovering=False)
    return memory, observation


def test_a_record_has_the_phase_and_when_it_began():
    memory, phases = Memory(), []
    for minutes, nodes in enumerate(([], [ready(WORKER)], [ready(WORKER)])):
        memory, _ = observe(memory, nodes, timedelta(minutes=minutes))
        phases.append((memory.machine("i-1").phase, memory.machine("i-1").since - NOW))
    gone = observe(memory, [], timedelta(minutes=3), machines=())[0].machine("i-1")
    joined = MachinePhase.READY, timedelta(minutes=1)
    assert phases == [(MachinePhase.JOINING, timedelta()), joined, joined]
    assert (gone.phase, gone.since - NOW) == (MachinePhase.GONE, timedelta(minutes=3))


def test_a_machine_with_a_new_disk_still_joins_after_the_log_has_forgotten_that():
    broken = [ready(WORKER, Health.UNKNOWN)]
    memory, _ = observe(Memory(), broken)
    memory = memory.record(attempt("i-1", StepKind.REPLACE_SYSTEM_DISK, Outcome.DONE, 0))
    memory, observation = observe(memory, broken, 3 * DAY)
    ((_, step),) = heal_workers(plane(observation, memory))
    assert (memory.attempts, step.step) == ((), StepKind.JOIN_WORKER)


def test_a_failed_launch_that_no_pass_has_observed_begins_the_record():
    memory = Memory().record(attempt("i-1", StepKind.GROW_POOLS, Outcome.FAILED, 0))
    assert observe(memory, [])[0].machine("i-1").phase is MachinePhase.FAILED


def test_a_failure_that_the_workflow_sends_again_does_not_undo_a_later_success():
    memory, _ = observe(Memory(), [ready(WORKER)])
    memory = memory.record(attempt("i-1", StepKind.JOIN_WORKER, Outcome.DONE, 1))
    memory = memory.record(attempt("i-1", StepKind.JOIN_WORKER, Outcome.FAILED, 2))
    assert not memory.machine("i-1").steps.has_failed_join


def test_a_machine_that_goes_on_working_was_not_removed():
    memory, _ = observe(Memory(), [ready(WORKER)])
    memory = memory.record(attempt("i-1", StepKind.SHRINK_POOL, Outcome.DONE, 0))
    later = timedelta(minutes=5)
    stale, alive = ([ready(WORKER, lease_renewed=renewed)] for renewed in (NOW, NOW + later))
    assert observe(memory, stale, later)[0].machine("i-1").steps.removed
    assert not observe(memory, alive, later)[0].machine("i-1").steps.removed


def test_the_steps_of_a_working_machine_are_dropped_so_that_records_stay_small():
    memory, _ = observe(Memory(), [ready(WORKER)])
    memory = memory.record(attempt("i-1", StepKind.GROW_POOLS, Outcome.DONE, 0, replaces="i-0"))
    assert observe(memory, [ready(WORKER)], DAY)[0].machine("i-1").steps.replaces == "i-0"
    known = observe(memory, [ready(WORKER)], 3 * DAY)[0].machine("i-1")
    assert "steps" not in known.model_dump()
    assert len(known.model_dump_json()) < 350


def test_a_launch_that_rejected_credentials_have_ended_is_resumed():
    memory, _ = observe(Memory(), [])
    denied = attempt("i-1", StepKind.GROW_POOLS, Outcome.FAILED, 0, cause=Cause(denial=Denial.CREDENTIALS))
    memory = forget_denied_attempts(memory.record(denied), "new key", NOW)
    assert observe(memory, [])[0].machine("i-1").phase is MachinePhase.JOINING


def test_a_failed_launch_that_a_wrong_clock_has_dated_is_forgotten():
    memory, _ = observe(Memory(), [])
    memory = memory.record(attempt("i-1", StepKind.GROW_POOLS, Outcome.FAILED, -600))
    assert observe(memory, [])[0].machine("i-1").steps.launch is None


def test_a_failed_rejoin_goes_on_protecting_the_data_disks_of_a_machine_that_works():
    machines = (WORKER.model_copy(update={"data_disks": 1}),)
    memory, _ = observe(Memory(), [ready(WORKER)], machines=machines)
    memory = memory.record(attempt("i-1", StepKind.JOIN_WORKER, Outcome.FAILED, 0, cause=Cause(setup=True)))
    known = observe(memory, [ready(WORKER)], 3 * DAY, machines)[0].machine("i-1")
    assert (known.phase, known.has_failed_rejoin) == (MachinePhase.READY, True)


def test_work_on_the_masters_that_a_wrong_clock_has_dated_delays_no_join():
    memory = observe(Memory(), [])[0].model_copy(update={"masters_worked": NOW + DAY})
    memory, _ = observe(memory, [], timedelta(minutes=30))
    assert memory.machine("i-1").phase is MachinePhase.FAILED
