"""Shows what a recovery would do and lose, before the user approves it."""

import sys

from starters.runtime.logging import log
from starters.runtime.terminal import confirm, wrap_for_terminal
from starters.runtime.times import format_utc_and_local
from starters.view.documents import TABLES, format_document
from wdrip.models.base.text import abbreviate_list
from wdrip.models.cluster.reference import ClusterRef
from wdrip.models.recovery.plan import (
    ALLOW_SHARED_RESOURCES,
    Offer,
    RecoveryPlan,
    Size,
    Sizes,
    SizesChoice,
    Stage,
    format_same_recovery,
)
from wdrip.planning.recovery.plan import PODS_STOP, changes_version

_MAX_POOLS = 20
"""How many node pools a recovery offer lists."""


def print_plan(
    plan: RecoveryPlan, output: str, *, approved: bool = False, deletes_volumes: bool = False
) -> None:
    """Print the plan: as sentences, or as data when output is `json` or `yaml`. Warnings go to stderr.

    deletes_volumes: the command's approval includes consent to the loss of the plan's local volumes.
    """
    plan = plan.model_copy(update={"deletes_volumes": deletes_volumes})
    if output in TABLES:
        print(wrap_for_terminal(describe_plan(plan, approved=approved), sys.stdout))
    else:
        document = plan.model_dump(mode="json", by_alias=True)
        if plan.point:
            document["point"] = document["backup"].pop("point")
        print(format_document("RecoveryPlan", document, output))
    if changes_version(plan):
        log(f"warning: {PODS_STOP}")
    # The doubts come last, directly before the question.
    for doubt in plan.doubts:
        log(f"warning: {doubt}")


def describe_plan(plan: RecoveryPlan, *, approved: bool = False) -> str:
    """Describe what a recovery would do, or what it does if it is already approved."""
    backup = plan.backup
    source = _source_name(plan)
    becomes, verb = ("becomes", "is") if approved else ("would become", "would be")
    subject = plan.target if plan.in_place else f"{plan.target} {becomes} a copy of {source}, and"
    unless = ", unless an old master can still be read" if Stage.TAKE_LAST_CHANGES in plan.steps else ""
    lines = [
        f"{subject} {verb} recovered from backup {backup.date} of {source} "
        f"({backup.size} bytes, revision {backup.revision}, verified: {backup.quality})",
        *_describe_point(plan),
        f"what is lost: {plan.loss}{unless}",
        *_describe_local_data(plan),
        # Why newer backups are not used.
        *plan.refused,
    ]
    if not plan.in_place:
        lines.append(f"the current state of {plan.target} is backed up first, and then replaced")
        lines += describe_sharing(plan)
    if plan.fallbacks:
        lines.append(f"older good backups: {', '.join(plan.fallbacks)}")
    lines += describe_sizes(plan)
    lines += describe_differences(plan)
    if plan.settings and plan.settings.follow_up:
        lines.append(f"afterwards: {'; '.join(stage.title for stage in plan.settings.follow_up)}")
    if plan.only_while_lost:
        lines.append(
            "the recovery is cancelled if etcd regains quorum before the old machines are stopped; to "
            f"restore the backup anyway: {format_same_recovery(plan)}"
        )
    lines.append(
        "a new master is built and verified first; old machines without local data are deleted after the "
        "recovered cluster is running and has been backed up"
    )
    return "\n".join(lines)


def _describe_local_data(plan: RecoveryPlan) -> list[str]:
    """Name the local data of the old machines, and say what happens to them."""
    lines = [f"local data: {volume}" for volume in plan.local_volumes]
    if plan.consented_volumes:
        lines.append(
            "the volumes that are named here are deleted with their machines (--delete-local-volumes)"
        )
    elif lines:
        option = "; --delete-local-volumes deletes them with the volumes that are named here"
        held = "these machines are held: they stay stopped and billed until you release them"
        lines.append(held + (option if any(plan.shown_volumes.values()) else ""))
    return lines


def _describe_point(plan: RecoveryPlan) -> list[str]:
    if (point := plan.point) is None:
        return []
    return [f"deltas are replayed up to {format_utc_and_local(point.time)}, revision {point.revision}"]


def describe_sharing(plan: RecoveryPlan) -> list[str]:
    """Say whether the backup's source cluster still runs, and which cloud resources the two will share."""
    shared = plan.shared_resources.describe()
    if not plan.source_answers:
        if plan.earlier or not shared:
            return []
        return [f"if {plan.source} runs again, both clusters will act on {shared}"]
    if not shared:
        consequence = "the backup has no LoadBalancer Services, cloud volumes or CronJobs"
        return [f"the API server of {plan.source} still answers; {consequence}"]
    lines = [f"the API server of {plan.source} still answers: both clusters will act on {shared}"]
    if plan.shared_resources.may_conflict:
        lines.append(
            "each cluster may reconfigure or delete the other's load balancers, and detach or delete its "
            f"volumes: this needs {ALLOW_SHARED_RESOURCES}"
        )
    return lines


def describe_sizes(plan: RecoveryPlan) -> list[str]:
    """Say how many masters and workers there were at the backup and are now, and which numbers apply."""
    sizes = plan.sizes
    if sizes is None:
        return []
    lines = [f"masters: {_describe_size(plan, sizes, sizes.masters)}"]
    pools = list(sizes.pools.items())
    lines += [f"node pool {name}: {_describe_size(plan, sizes, size)}" for name, size in pools[:_MAX_POOLS]]
    if len(pools) > _MAX_POOLS:
        lines.append(f"and {len(pools) - _MAX_POOLS} more node pools")
    if sizes.choice is SizesChoice.BACKUP:
        lines.append(
            "the backup's sizes apply: surplus machines without local data are deleted (--sizes backup)"
        )
        lines += _describe_poolless_machines(plan, sizes)
    elif not plan.in_place:
        lines.append(
            "each size is the larger of the current one and the backup's, "
            f"so that {plan.target} does not shrink; --sizes backup restores those of {_source_name(plan)} "
            "and deletes surplus machines"
        )
    elif sizes.seen is None:
        lines.append("the current sizes are not known: nothing is scaled down")
    else:
        lines.append(
            "the current sizes are preserved; --sizes backup restores those of the backup "
            "and deletes surplus machines"
        )
    return lines


def describe_differences(plan: RecoveryPlan) -> list[str]:
    """Return each setting that differs between the backup and the cluster, and whose value applies."""
    lines = []
    for difference in plan.differences:
        outcome = "the backup's value applies" if difference.from_backup else "the current value stays"
        lines.append(
            f"{difference.setting}: {difference.at_backup} at the backup, {difference.now} now; {outcome}"
        )
    return lines


def _describe_poolless_machines(plan: RecoveryPlan, sizes: Sizes) -> list[str]:
    """Say that machines remain if the backup lacks their pool; wdrip deletes them only through a NodePool."""
    added = [name for name, size in sizes.pools.items() if size.at_backup is None and size.now]
    if not (plan.in_place and sizes.recorded and added):
        return []
    return [
        f"machines of node pools that the backup lacks ({abbreviate_list(added)}) stay until you decide: "
        "see `wdrip watch`"
    ]


def _describe_size(plan: RecoveryPlan, sizes: Sizes, size: Size) -> str:
    """Return e.g. `1 at the backup, 3 now`."""
    before = _format_size(size.at_backup) if sizes.recorded else "not recorded"
    now = "not known" if size.now is None and sizes.seen is None else _format_size(size.now)
    if not plan.in_place:
        return f"{before} of {_source_name(plan)} at the backup, {now} of {plan.target} now"
    return f"{before} at the backup, " + ("deleted since" if now == "none" else f"{now} now")


def _source_name(plan: RecoveryPlan) -> str:
    """Name the backup's cluster. "The earlier" marks a deleted cluster whose name has been reused."""
    return f"the earlier {plan.source}" if plan.earlier else plan.source


def _format_size(size: int | None) -> str:
    return "none" if size is None else str(size)


def ask_approval(offer: Offer, ref: ClusterRef) -> bool:
    anyway = " anyway" if offer.plan.doubts else ""
    return confirm(f"Recover {offer.plan.target} ({ref.describe()}){anyway}?")
