"""What a recovery would do and lose, shown before anybody consents to it."""

import sys

import click

from starters.terminal import folded
from starters.view.documents import TABLES, document
from wdrip.errors import InvalidInput
from wdrip.models.cluster.reference import ClusterRef
from wdrip.models.recovery.plan import (
    ALLOW_SHARED_RESOURCES,
    ENCRYPT_SECRETS,
    Offer,
    RecoveryPlan,
    Size,
    Sizes,
    SizesChoice,
)

_MOST_POOLS = 20
"""Node pools that an offer lists."""


def show(plan: RecoveryPlan, output: str) -> None:
    """Print the plan: as sentences, or as data when output is `json` or `yaml`."""
    if output in TABLES:
        print(folded(describe(plan), sys.stdout))
    else:
        print(document("RecoveryPlan", plan.model_dump(mode="json", by_alias=True), output))


def describe(plan: RecoveryPlan) -> str:
    """The plan, as a person decides on it."""
    backup = plan.backup
    source = _source(plan)
    what = plan.target if plan.in_place else f"{plan.target} becomes {source}: it"
    lines = [
        f"{what} is recovered from backup {backup.date} of {source} "
        f"({backup.size} bytes, revision {backup.revision}, verified: {backup.quality})",
        f"what is lost: {plan.loss}",
        *plan.refused,
    ]
    if not plan.in_place:
        lines.append(f"the present state of {plan.target} is backed up first, and then replaced")
        lines += describe_sharing(plan)
    if plan.fallbacks:
        lines.append(f"older good backups: {', '.join(plan.fallbacks)}")
    lines += describe_sizes(plan)
    lines += describe_differences(plan)
    if plan.only_while_lost:
        lines.append(
            "if etcd has its quorum again before the old machines are stopped, nothing is recovered; to "
            f"restore the backup anyway: wdrip recover -n {plan.target} --backup {backup.date}"
        )
    lines.append(
        "a new master is built and verified beside the old machines; they are deleted last, when it serves "
        "and has been backed up"
    )
    return "\n".join(lines)


def describe_sharing(plan: RecoveryPlan) -> list[str]:
    """Whether another cluster's backup is restored while that cluster runs, and what both will act on."""
    shared = plan.shared_resources.describe()
    if not plan.source_answers:
        can_run = shared and not plan.earlier
        return [f"if {plan.source} runs again, both clusters will act on {shared}"] if can_run else []
    if not shared:
        consequence = "the backup has no LoadBalancer Services, cloud volumes or CronJobs"
        return [f"the API server of {plan.source} still answers; {consequence}"]
    lines = [f"the API server of {plan.source} still answers: both clusters will act on {shared}"]
    if plan.shared_resources.may_conflict:
        lines.append(
            "either may reconfigure or delete the other's load balancers, and detach or delete its volumes: "
            f"this needs {ALLOW_SHARED_RESOURCES}"
        )
    return lines


def describe_sizes(plan: RecoveryPlan) -> list[str]:
    """Numbers of masters and workers at the backup and now, and which apply."""
    sizes = plan.sizes
    if sizes is None:
        return []
    lines = [f"masters: {_then_and_now(plan, sizes, sizes.masters)}"]
    pools = list(sizes.pools.items())
    lines += [f"node pool {name}: {_then_and_now(plan, sizes, size)}" for name, size in pools[:_MOST_POOLS]]
    if len(pools) > _MOST_POOLS:
        lines.append(f"and {len(pools) - _MOST_POOLS} more node pools")
    if sizes.choice is SizesChoice.BACKUP:
        lines.append("the backup's sizes are restored: machines beyond them are deleted (--sizes backup)")
        lines += _without_pool(plan, sizes)
    elif not plan.in_place:
        lines.append(f"for each size the greater one applies, so that nothing of {plan.target} shrinks; with "
                     f"--sizes backup exactly those of {_source(plan)}")  # fmt: skip
    elif sizes.seen is None:
        lines.append("the current sizes are not known: nothing gets fewer machines than it has")
    else:
        lines.append(
            "the current sizes are kept, whatever the backup contains; --sizes backup restores those in the "
            "backup"
        )
    return lines


def describe_differences(plan: RecoveryPlan) -> list[str]:
    """Each setting that differs between the backup and the cluster, and whose value applies."""
    lines = []
    for each in plan.differences:
        outcome = "the backup's applies" if each.from_backup else f"{plan.target}'s stays"
        lines.append(f"{each.setting}: {each.at_backup} at the backup, {each.now} now; {outcome}")
        if each.setting == ENCRYPT_SECRETS and not each.from_backup:
            lines.append(
                "restored Secrets are encrypted when they are next written; to do that for all: "
                "kubectl get secrets -A -o json | kubectl replace -f -"
            )
    return lines


def _without_pool(plan: RecoveryPlan, sizes: Sizes) -> list[str]:
    """A sentence on machines whose pool the backup does not have: wdrip deletes none without a NodePool."""
    new = [name for name, size in sizes.pools.items() if size.at_backup is None and size.now]
    if not (plan.in_place and sizes.recorded and new):
        return []
    named = ", ".join(new[:3]) + (f" and {len(new) - 3} more" if len(new) > 3 else "")
    return [
        f"machines of node pools that the backup lacks ({named}) stay until you decide: see `wdrip watch`"
    ]


def _then_and_now(plan: RecoveryPlan, sizes: Sizes, size: Size) -> str:
    """E.g. `1 at the backup, 3 now`."""
    before = "not recorded" if not sizes.recorded else _count(size.at_backup)
    now = "not known" if size.now is None and sizes.seen is None else _count(size.now)
    if not plan.in_place:
        return f"{before} of {_source(plan)} at the backup, {now} of {plan.target} now"
    return f"{before} at the backup, " + ("deleted since" if now == "none" else f"{now} now")


def _source(plan: RecoveryPlan) -> str:
    return f"the earlier {plan.source}" if plan.earlier else plan.source


def _count(size: int | None) -> str:
    return "none" if size is None else str(size)


def require_terminal(yes: bool) -> None:
    """Raise InvalidInput when consent is needed and nobody is there to give it."""
    if not yes and not sys.stdin.isatty():
        raise InvalidInput("--yes", "there is no terminal to ask for consent", "add --yes")


def consents(offer: Offer, ref: ClusterRef) -> bool:
    """Ask the person at the terminal. ref: the cluster whose infrastructure is used."""
    question = f"Recover {offer.plan.target} ({ref.describe()})?"
    return click.confirm(folded(question, sys.stderr, len(" [y/N]: y")), err=True)
