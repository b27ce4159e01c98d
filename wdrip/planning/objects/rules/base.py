"""The base class of the restore rules, and the facts about the backup and the cluster that they use."""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from wdrip.models.objects.reports import Action
from wdrip.models.objects.steps import Expectation
from wdrip.planning.objects import kinds
from wdrip.planning.objects.kinds import Json, Key, Ref
from wdrip.planning.objects.services import Allocation
from wdrip.planning.objects.volumes import Volume


@dataclass
class BackupFacts:
    """What rules need to know of a backup's other objects, whether those are selected or not."""

    resources: dict[tuple[str, str], str] = field(default_factory=dict)
    """The name of each resource, by group and kind."""
    status_subresources: set[str] = field(default_factory=set)
    classes: set[Ref] = field(default_factory=set)
    cluster_bindings: dict[Key, list[Ref]] = field(default_factory=dict)
    """The ClusterRoleBindings of each ServiceAccount."""
    workload_owners: set[str] = field(default_factory=set)
    """The uids of the objects that own a Deployment, StatefulSet, DaemonSet or CronJob."""
    ready_pods: Counter[str] = field(default_factory=Counter)
    """The number of Ready pods, by the uid of their owner."""
    replica_sets: dict[str, list[Ref]] = field(default_factory=dict)
    """The ReplicaSets that have pods, by the uid of their Deployment."""
    held_templates: dict[Key, Json | None] = field(default_factory=dict)
    """The old pod templates of partitioned StatefulSets, by their ControllerRevision."""


@dataclass(frozen=True)
class LiveCluster:
    """The state of the running cluster that affects how the selected objects are restored."""

    terminating_namespaces: Collection[str] = ()
    volumes: Mapping[str, Volume] = field(default_factory=dict)
    claims: Collection[Key] = ()
    allocations: Mapping[Allocation, Key] = field(default_factory=dict)
    """The Service that has each cluster IP and node port."""
    active_namespaces: Collection[str] = ()
    related: Mapping[Ref, Json | None] = field(default_factory=dict)
    """The objects of `Rule.list_related`, or None if they do not exist. Unreadable ones have no entry."""
    autoscaled: Collection[tuple[str, Key]] = ()
    """Kind and key of the targets of HorizontalPodAutoscalers."""
    releases: Mapping[Key, Collection[int]] = field(default_factory=dict)
    """The revisions of each Helm release."""
    stranded: Collection[Ref] = ()
    """The objects whose owners were deleted, but which the garbage collector has not deleted yet."""
    rotated: bool = False
    """True if a rotation may have replaced the CAs that the backup has."""

    def lacks(self, ref: Ref) -> bool:
        """True if a related object is known not to exist."""
        return ref in self.related and self.related[ref] is None


@dataclass(frozen=True)
class Context:
    """What the rules know during one restore or export. In an export, `cluster` is empty."""

    backup: BackupFacts
    old_volumes: Mapping[str, Volume]
    cluster: LiveCluster = field(default_factory=LiveCluster)
    selected: Collection[Ref] = ()
    """The selected cluster-scoped objects."""
    other_cluster: bool = False
    is_copy: bool = False
    """True if the objects are restored into another namespace while the original still exists."""
    claims_by_volume: Mapping[str, Key] = field(default_factory=dict)
    """The claims to be created. In an export, only those whose volumes are exported too."""
    has_data: dict[str, bool] = field(default_factory=dict)
    """For each namespace with claims in the plan so far: whether any of them has its old volume."""

    def starts_empty(self, namespace: str) -> bool:
        """True if the namespace's applications start without their data, so their saved state is invalid."""
        return self.is_copy or not self.has_data.get(namespace, True)


@dataclass
class Draft:
    """An object that is about to be written. Rules change it."""

    resource: str
    item: Json
    """The object as it is in the backup."""
    content: Json
    """The object to write. It shares nested values with `item`, so replace them instead of mutating them."""
    is_selected: bool = True
    """False if it is written only because a selected object needs it."""
    is_named: bool = False
    """True if it was selected as `KIND/NAME`."""
    notes: list[str] = field(default_factory=list)
    """Notes that the plan and the result show next to the object."""
    warnings: list[str] = field(default_factory=list)
    """Warnings shown before the approval. They enter the workflow history, so never quote a value."""
    step: dict[str, Any] = field(default_factory=dict)
    """Further fields of the `RestoreStep`."""
    omission: tuple[Action, str] | None = None
    """The action and its reason, if a rule decides that the object must not be written."""

    @property
    def key(self) -> Key:
        return kinds.key_of(self.content)

    def skip_unless_named(self, reason: str) -> None:
        """Skip the object, or only warn if the user selected it by name."""
        if self.is_named:
            self.warnings.append(reason)
        else:
            self.omission = Action.SKIP, f"{reason}; to restore it, name it as KIND/NAME"


class Rule:
    """The default handling of a kind. Subclasses override only what differs.

    `item` is always the backup's object. A `describe_` method returns an empty string if it does not apply.
    """

    only_when_named = False
    """True if the kind is not even listed in a plan unless the user names it."""

    def remember(self, resource: str, item: Json, backup: BackupFacts) -> None:
        """Record what other rules need to know. Called for the resources in `table.REMEMBERED`."""

    def clean(self, content: Json) -> None:
        """Remove what the cluster generated. Comparisons ignore it too."""

    def describe_controller(self, item: Json) -> str:
        """Return the controller that recreates the object. Such an object is not restored."""
        return ""

    def describe_exclusion(self, item: Json, *, is_named: bool) -> str:
        """Return why the object is skipped even without a controller, e.g. a finished Job; else empty."""
        return ""

    def describe_rerun_risk(self, item: Json, backup: BackupFacts) -> str:
        """Describe what creating the object would rerun. Such an object is restored only if named."""
        return ""

    def describe_copy_conflict(self, item: Json) -> str:
        """Describe how a copy would conflict with the original. Such an object is restored only if named."""
        return ""

    def list_needs(self, item: Json, backup: BackupFacts) -> Iterable[Ref]:
        """Return the objects that are restored with this one if they are missing."""
        return ()

    def list_related(self, item: Json, backup: BackupFacts) -> Iterable[Ref]:
        """Return the objects to read from the cluster, for `LiveCluster.related`."""
        return ()

    def can_be_added(self, item: Json, context: Context) -> bool:
        """True if the object may be restored as a dependency of a selected object."""
        return True

    def create(self, draft: Draft, context: Context) -> None:
        """Adjust the draft of an object that does not exist in the cluster."""

    def list_unfinished_specs(self, draft: Draft, context: Context) -> Iterable[Json]:
        """Return the temporary specs that an interrupted restore may have left on the object."""
        return ()

    def overwrite(self, draft: Draft, live_spec: Json, context: Context) -> None:
        """Adjust the draft of an object that exists and differs. live_spec: see `LiveObject.spec`."""

    def export(self, draft: Draft, context: Context) -> None:
        """Prepare an object for `kubectl apply`."""

    def keep(self, replacement: Json, live: Json) -> Json:
        """Copy the fields that must not change from the live object into its replacement, and return it."""
        return replacement

    def expect(self, item: Json, backup: BackupFacts) -> Expectation | None:
        """Return what to check after the restore, or None if the object is not a workload."""
        return None
