"""The search for the newest backup in which the selected objects exist."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain

from wdrip.errors import InvalidInput
from wdrip.models.backup.index import BackupEntry
from wdrip.models.base.text import abbreviate_list
from wdrip.models.sandbox.dump import ApiResource
from wdrip.planning.objects import kinds
from wdrip.planning.objects.kinds import Json, Key, Ref
from wdrip.planning.objects.rules.base import BackupFacts
from wdrip.planning.objects.rules.state import find_release
from wdrip.planning.objects.rules.table import REMEMBERED, rule_for
from wdrip.planning.objects.selection import Selection, describe_controller, describe_exclusion

ReadObjects = Callable[[Collection[str]], Iterable[tuple[ApiResource, Json]]]
"""Returns a backup's objects of these resources."""


@dataclass
class BackupScan:
    """A summary of the selected objects in a backup. It holds references, not content, to save memory."""

    backup: BackupFacts
    namespaces: dict[str, bool] = field(default_factory=dict)
    """Every namespace of the backup, and whether it was terminating."""
    resources: set[str] = field(default_factory=set)
    """The resources of the selected objects."""
    present: set[tuple[str, str]] = field(default_factory=set)
    """The objects given as `KIND/NAME` that exist and are not terminating."""
    named: dict[Ref, Json] = field(default_factory=dict)
    """The uid and resourceVersion of those objects, or else of the selected Namespace."""
    restorable: set[str] = field(default_factory=set)
    """The uids of the selected objects that can be restored."""
    has_content: bool = False
    """True if a restorable object is not a Namespace."""
    needed_namespaces: set[str] = field(default_factory=set)
    needed_resources: set[str] = field(default_factory=set)
    """The namespaces and resources of the restorable objects."""
    claims: dict[Key, str] = field(default_factory=dict)
    """The restorable claims, with the names of their volumes."""
    selected: set[Ref] = field(default_factory=set)
    """The restorable cluster-scoped objects."""
    needs: set[Ref] = field(default_factory=set)
    related: set[Ref] = field(default_factory=set)
    """The results of `Rule.list_needs` and `Rule.list_related` for the restorable objects."""
    release_resources: set[str] = field(default_factory=set)
    """The resources in which restorable objects record a Helm release."""
    withheld: int = 0
    """How many objects match, but are restored only if the user names them."""
    excluded: str = ""
    """The first selected object that cannot be restored, with the reason."""

    def was_namespace_terminating(self, namespace: str) -> bool:
        return self.namespaces.get(namespace, False)


def scan_objects(selection: Selection, served: Sequence[ApiResource], read: ReadObjects) -> BackupScan:
    """Read the backup, and summarize the selected objects and their dependencies."""
    scan = BackupScan(_gather_facts(served, read))
    others = {resource.name for resource in served if selection.covers(resource)}
    others = (others | {ref.resource for ref in selection.taken}) - {kinds.NAMESPACES}
    # Read the namespaces first, to know which of the other objects are in a terminating one.
    for resource, item in chain(read([kinds.NAMESPACES]), read(others)):
        namespace, name = kinds.key_of(item)
        if resource.name == kinds.NAMESPACES:
            scan.namespaces[name] = kinds.is_terminating(item)
        if not selection.matches(resource, item):
            continue
        if selection.withholds(resource, item):
            scan.withheld += 1
            continue
        scan.resources.add(resource.name)
        if scan.was_namespace_terminating(namespace):
            continue
        if (resource.name, name) in selection.named and not kinds.is_terminating(item):
            scan.present.add((resource.name, name))
        if (resource.name, name) in (selection.named or {(kinds.NAMESPACES, selection.namespace)}):
            identity = kinds.pick(item["metadata"], "uid", "resourceVersion")
            scan.named[Ref(resource.name, namespace, name)] = identity
        if reason := describe_omission(selection, scan.backup, resource.name, item):
            scan.excluded = scan.excluded or f"{resource.kind} {name}: {reason}"
            continue
        _add_restorable(scan, resource.name, item)
    return scan


def _add_restorable(scan: BackupScan, resource: str, item: Json) -> None:
    """Record an object that can be restored, and what it depends on."""
    namespace, name = kinds.key_of(item)
    scan.restorable.add(item["metadata"]["uid"])
    scan.has_content |= resource != kinds.NAMESPACES
    scan.needed_namespaces.add(namespace)
    scan.needed_resources.add(resource)
    if resource == kinds.CLAIMS:
        scan.claims[namespace, name] = item["spec"].get("volumeName", "")
    if find_release(item):
        scan.release_resources.add(resource)
    if not namespace:
        scan.selected.add(Ref(resource, "", name))
    scan.needs.update(rule_for(resource).list_needs(item, scan.backup))
    scan.related.update(rule_for(resource).list_related(item, scan.backup))


def describe_omission(selection: Selection, backup: BackupFacts, resource: str, item: Json) -> str:
    """Return why a selected object is skipped regardless of the cluster's state; empty if it is not."""
    return (
        describe_controller(resource, item)
        or selection.describe_unnamed(resource, item)
        or describe_exclusion(resource, item, is_named=selection.is_named(resource, item))
        # An object that would run again when created is restored only if the user named its kind.
        or ("" if resource in selection.resources else rule_for(resource).describe_rerun_risk(item, backup))
    )


def _gather_facts(served: Sequence[ApiResource], read: ReadObjects) -> BackupFacts:
    backup = BackupFacts({(resource.group, resource.kind): resource.name for resource in served})
    for resource, item in chain.from_iterable(map(read, REMEMBERED)):
        rule_for(resource.name).remember(resource.name, item, backup)
    return backup


def describe_missing_objects(selection: Selection, scan: BackupScan, unreadable: Mapping[str, str]) -> str:
    """Return why a backup does not have the selected objects; empty if it has them."""
    if problem := describe_missing_namespace(selection.namespace, scan.namespaces):
        return problem
    if unreadable_resources := sorted(selection.resources & unreadable.keys()):
        return f"{unreadable_resources[0]} cannot be read: {unreadable[unreadable_resources[0]]}"
    if missing := sorted("/".join(named) for named in selection.named - scan.present):
        return f"there is no {abbreviate_list(missing)}"
    # A namespace that was deleted and created again is empty in the newer backups, so older ones must be
    # searched. A Namespace without content therefore counts only if the user selected it by name or by kind.
    found_by_name = scan.present
    found_by_kind = scan.restorable and selection.resources
    if scan.has_content or found_by_name or found_by_kind:
        return ""
    if scan.withheld:
        return "all matching objects are restored only when named"
    show_reason = scan.excluded and (selection.resources or selection.selector.requirements)
    return "nothing is selected" + (f" that can be restored ({scan.excluded})" if show_reason else "")


def describe_missing_namespace(namespace: str, namespaces: Mapping[str, bool]) -> str:
    """Return a message if the namespace is missing or terminating in `BackupScan.namespaces`; else empty."""
    if namespace and namespace not in namespaces:
        return f"there is no namespace {namespace}"
    return f"namespace {namespace} is terminating" if namespaces.get(namespace) else ""


def list_missing_resources(
    selection: Selection, served: Sequence[ApiResource], dumped: Collection[str]
) -> tuple[str, ...]:
    """Return the selected cluster-scoped resources that the dump of a namespace does not have."""
    if not selection.namespace:
        return ()
    wanted = {resource.name for resource in served if not resource.namespaced} & selection.resources
    return tuple(sorted(wanted - set(dumped)))


def list_dates_with_same_objects(
    scan: BackupScan, opened: BackupEntry, entries: Sequence[BackupEntry]
) -> tuple[str, ...]:
    """Return the dates of the older backups that have the same named objects as the opened one.

    An object's resourceVersion is the etcd revision of its last write, so each snapshot since then has it.
    """
    written = max(int(identity["resourceVersion"]) for identity in scan.named.values())
    older = (entry for entry in entries if entry.date < opened.date and entry.history == opened.history)
    return tuple(entry.date for entry in older if written <= entry.revision < opened.revision)


def choose_dates(
    source: str, entries: Sequence[BackupEntry], overwritten: Sequence[BackupEntry]
) -> tuple[list[str], dict[str, str]]:
    """Return the dates to search, newest first, and why each of the other backups is skipped.

    overwritten: the backups that were taken before a restore overwrote objects. They hold the state that the
    user replaced, and a repeated restore must not bring that back. Raises InvalidInput if no backup is left.
    """
    reasons = {entry.date: "it was taken before a restore overwrote objects" for entry in overwritten}
    reasons |= {entry.date: f"it is {entry.quality}" for entry in entries if not entry.good}
    dates = [entry.date for entry in entries if entry.date not in reasons]
    if not dates:
        remedy = f"choose one of `wdrip get -r backup {source}`"
        raise InvalidInput("--backup", f"{source} has no good backup to search", remedy)
    return dates, dict(sorted(reasons.items(), reverse=True))
