"""`wdrip restore`: put objects of a backup back into the running cluster."""

import getpass
import shlex
import sys
from typing import TYPE_CHECKING

import click

from starters.runtime.logging import log
from starters.runtime.run import DONE, chosen_context, make_main
from starters.runtime.terminal import confirm, require_terminal
from starters.shared.options import (
    Seconds,
    at_option,
    complete_names,
    context_option,
    output_option,
    require_value,
    selection_options,
)
from starters.view.documents import TABLES
from wdrip.errors import PermanentError
from wdrip.process_exit import exit_process

if TYPE_CHECKING:
    from starters.client.objects import ObjectsRun, ObjectsSession
    from starters.view.objects import CascadeView
    from wdrip.models.objects.reports import RestorePlan, RestoreResult
    from wdrip.models.objects.requests import RestoreRequest

_WAIT_SECONDS = 600


@click.command(name="restore")
@selection_options
@at_option
@click.option(
    "-A", "--all-namespaces", is_flag=True, help="Restore all objects, if nothing else is selected."
)
@click.option(
    "-f",
    "--from",
    "source",
    metavar="NAME",
    help="Restore from the backups of this other cluster, which may be deleted.",
    shell_complete=complete_names,
)
@click.option("--to-namespace", metavar="NS", help="Restore the objects of --namespace into NS instead.")
@click.option(
    "--cascade",
    is_flag=True,
    help="Also restore what the deletion took with it: a CRD's objects, and garbage-collected dependents.",
)
@click.option("--overwrite", is_flag=True, help="Also replace objects that exist and differ, after a backup.")
@click.option(
    "--allow-shared-resources",
    is_flag=True,
    help="With -f: restore load balancers and cloud volumes even if that cluster still runs.",
)
@click.option("--dry-run", is_flag=True, help="Show the plan, and change nothing.")
@click.option("--yes", is_flag=True, help="Do not ask. An older or doubted state is then not restored.")
@click.option(
    "--wait", is_flag=True, help="Wait until the selected workloads are Ready; fail if they are not."
)
@click.option(
    "--timeout",
    "seconds",
    metavar="TIME",
    type=Seconds(),
    default=_WAIT_SECONDS,
    show_default=True,
    help="How long --wait waits at most: seconds, or e.g. 10m.",
)
@output_option()
@context_option
def command(
    *,
    name: str,
    source: str | None,
    to_namespace: str | None,
    yes: bool,
    output: str,
    wait: bool,
    seconds: float,
    **options: object,
) -> int:
    """Put objects of a backup back into the running cluster, and leave everything else as it is.

    Shows the plan and asks first. Creates missing objects, except those that controllers recreate, and
    lists the workloads that are not Ready yet. The exit code is 1 if an object is rejected. Opens the backup
    in a sandbox: a machine that is billed for some minutes. With continuous backup, a deleted namespace or
    KIND/NAME is taken from just before its deletion. The plan names what that deletion took with it.
    """
    from wdrip.models.objects.requests import RestoreRequest
    from wdrip.planning.objects.selection import check_request

    request = RestoreRequest.model_validate(
        {
            "cluster": name,
            "source": require_value("--from", source),
            "to_namespace": require_value("--to-namespace", to_namespace),
            "consented": yes,
            # In a request, 0 means that workloads may stay unready.
            "wait_seconds": max(seconds, 1) if wait else 0,
            "requested_by": getpass.getuser(),
            **options,
        }
    )
    check_request(request)
    require_terminal(yes or request.dry_run)
    from starters.client.objects import open_session

    with open_session() as session:
        return _restore(session, request, output)


def _restore(session: "ObjectsSession", request: "RestoreRequest", output: str) -> int:
    """Start a restore, show its plan, ask for approval if needed, and print the result."""
    from starters.view.objects import print_result
    from wdrip.models.objects.reports import ListedObject, Outcome, RestoredObject, RestoreResult
    from wdrip.models.objects.requests import RESTORE_WORKFLOW

    run = session.start(RESTORE_WORKFLOW, "restore", request, RestoreResult)
    if request.consented and not request.dry_run:
        log(f"the restore runs as workflow [{run.started.job.id}], and continues if you stop this command")
    plan = run.await_plan()
    cascade = _read_cascade(session, request, plan, output)
    _show_plan(session, request, plan, cascade, output)
    if request.dry_run:
        run.result()
        return DONE
    # Do not ask if `check_sharing` returns an error: the workflow rejects that plan, and `run.result` raises.
    must_ask = (
        not request.consented
        and plan.changes
        and plan.check_sharing(allowed=request.allow_shared_resources) is None
    )
    if must_ask and not _ask(run, request, plan):
        log("nothing was changed")
        return DONE
    result = run.result()
    if result.applied is None:
        raise PermanentError("the plan was not approved in time, and nothing was changed; repeat the command")
    unready = session.read(result.workloads.objects, ListedObject) if result.workloads else []
    print_result(result, session.read(result.applied.objects, RestoredObject), unready, cascade, output)
    if refused := result.applied.counts[Outcome.REFUSED]:
        repeat = " with ".join(("repeat the command", *_list_repeat_options(request, plan)))
        raise PermanentError(
            f"{refused} of the objects could not be restored; remove the cause, and {repeat}"
        )
    if not result.is_ready:
        _report_unready(request, plan, result)
    if not plan.changes and not (cascade and cascade.command):
        log("nothing had to be restored; to look for objects in older backups, name them or add --backup")
    return DONE


def _list_repeat_options(request: "RestoreRequest", plan: "RestorePlan") -> list[str]:
    """Return the option that a repeated command needs to restore the same state; none if it finds that."""
    return [] if request.cascade and request.identifies_deletion else [plan.option]


def _read_cascade(
    session: "ObjectsSession", request: "RestoreRequest", plan: "RestorePlan", output: str
) -> "CascadeView | None":
    """Read the objects that the deletion took with it; None if it took none."""
    from starters.view.objects import CascadeView
    from wdrip.models.objects.reports import PlannedObject

    if plan.cascade is None:
        return None
    command_line = _format_cascade_command(request, plan, output) if plan.cascade.left_out else ""
    return CascadeView(plan.cascade, session.read(plan.cascade.objects, PlannedObject), command_line)


def _format_cascade_command(request: "RestoreRequest", plan: "RestorePlan", output: str) -> str:
    """Return this command with --cascade and without --dry-run, quoted for a shell."""
    words = ["wdrip", "restore", request.cluster, *request.resources]
    values = {"--context": chosen_context(), "--namespace": request.namespace, "-l": request.selector}
    words += [word for option, value in values.items() if value for word in (option, value)]
    if not request.identifies_deletion:
        # This restore and later backups would change what the same selection finds.
        words += plan.option.split()
    flags = {
        "--all-namespaces": request.all_namespaces,
        "--overwrite": request.overwrite,
        "--yes": request.consented,
        "--wait": request.wait_seconds,
    }
    words += [flag for flag, is_given in flags.items() if is_given]
    if request.wait_seconds not in (0, _WAIT_SECONDS):
        words += ["--timeout", f"{request.wait_seconds:g}"]
    if output != "table":
        words += ["-o", output]
    return shlex.join([*words, "--cascade"])


def _report_unready(request: "RestoreRequest", plan: "RestorePlan", result: "RestoreResult") -> None:
    """Report workloads that are not Ready: as a PermanentError with --wait, otherwise as a hint."""
    remedy = " ".join(("repeat the command with", *_list_repeat_options(request, plan), "--wait"))
    if request.wait_seconds:
        raise PermanentError(
            f"the objects are restored, but {result.describe_workloads()}; to wait again, {remedy}"
        )
    log(f"{result.describe_workloads()}; to wait for them, {remedy}")


def _show_plan(
    session: "ObjectsSession",
    request: "RestoreRequest",
    plan: "RestorePlan",
    cascade: "CascadeView | None",
    output: str,
) -> None:
    from starters.view.objects import print_plan, print_plan_table
    from wdrip.models.objects.reports import PlannedObject

    for note in plan.notes:
        if note not in plan.doubts:
            log(f"note: {note}")
    if request.dry_run:
        print_plan(plan, session.read(plan.objects, PlannedObject), cascade, output)
    elif plan.changes:
        # Standard output has one document: the result.
        file = sys.stdout if output in TABLES else sys.stderr
        print_plan_table(plan, session.read(plan.objects, PlannedObject), cascade, output, file)
        file.flush()
    # The doubts come last, directly before the question.
    for doubt in plan.doubts:
        log(f"warning: {doubt}")


def _ask(run: "ObjectsRun[RestoreResult]", request: "RestoreRequest", plan: "RestorePlan") -> bool:
    """Ask the user to confirm the plan, send the decision to the workflow, and return True if approved."""
    from wdrip.models.objects.requests import UPDATE_APPROVE, UPDATE_WITHDRAW, RestoreDecision

    cluster = run.cluster.model_dump(exclude={"epoch"})
    decision = RestoreDecision(plan=plan.id, decided_by=request.requested_by, **cluster)
    question = f"Restore these objects into {request.cluster} ({run.cluster.describe()})?"
    approved = False
    try:
        approved = confirm(question)
    finally:
        # Withdraw after Ctrl-C too, so that the workflow does not wait for an approval.
        run.decide(UPDATE_APPROVE if approved else UPDATE_WITHDRAW, decision)
    return approved


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
