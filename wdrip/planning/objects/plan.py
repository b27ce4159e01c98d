"""Decides for each selected object whether a restore creates, overwrites, skips or refuses it."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Self

from wdrip.errors import InvalidInput
from wdrip.models.backup.shared_resources import ObjectSample, SharedResources
from wdrip.models.objects.reports import Action, PlannedObject
from wdrip.models.objects.requests import RestoreRequest
from wdrip.models.objects.steps import FIELD_MANAGER, Owner, RestoreStep
from wdrip.models.sandbox.dump import ApiResource
from wdrip.planning.objects import kinds
from wdrip.planning.objects.comparison import digest
from wdrip.planning.objects.content import clean, move
from wdrip.planning.objects.credentials import OUTDATED_CREDENTIALS, holds_credentials
from wdrip.planning.objects.kinds import Json, Key, Ref
from wdrip.planning.objects.rules.base import Context, Draft, LiveCluster
from wdrip.planning.objects.rules.cluster import is_plain_default_account
from wdrip.planning.objects.rules.table import rule_for
from wdrip.planning.objects.search import BackupScan
from wdrip.planning.objects.selection import Selection, describe_controller, describe_exclusion
from wdrip.planning.objects.services import is_balancer
from wdrip.planning.objects.volumes import Volume, describe_lost_storage

TERMINATING = "it is being deleted; restore it again when it is gone"

_LIVE_FIELDS = ("replicas", "ordinals", "type", "volumeName")


@dataclass(frozen=True, slots=True)
class LiveObject:
    """What a plan needs to know of an object in the cluster."""

    digest: str
    terminating: bool
    is_placeholder: bool
    """True if a controller created it as a default, which the backup's object replaces."""
    restored_owners: tuple[tuple[str, str], ...] | None
    """Kind and name of its owners if a restore wrote it, else None."""
    spec: Json
    """Only the fields in `_LIVE_FIELDS`, because all objects of a resource are in memory at once."""
    generation: int = 0

    @classmethod
    def of(cls, resource: str, item: Json) -> Self:
        owners = tuple((owner["kind"], owner["name"]) for owner in kinds.owners_of(item))
        # An object with only a name has no field manager. Assume that a restore wrote it.
        managers = kinds.managers_of(item) or {FIELD_MANAGER}
        return cls(
            digest=digest(resource, clean(resource, item)),
            terminating=kinds.is_terminating(item),
            is_placeholder=is_plain_default_account(resource, item),
            restored_owners=owners if FIELD_MANAGER in managers else None,
            spec=kinds.pick(kinds.nested(item, "spec"), *_LIVE_FIELDS),
            generation=item["metadata"].get("generation", 0),
        )


def terminating_error(request: RestoreRequest) -> InvalidInput:
    namespace = request.target_namespace
    return InvalidInput(
        "--to-namespace" if request.to_namespace else "--namespace",
        f"namespace {namespace} of {request.cluster} is still Terminating",
        f"wait until it is gone (`kubectl describe namespace {namespace}` shows what blocks the deletion), "
        "or restore into another namespace with --to-namespace",
    )


class Planner:
    """Plans one restore, an object at a time."""

    def __init__(
        self,
        request: RestoreRequest,
        selection: Selection,
        scan: BackupScan,
        served: Sequence[ApiResource],
        old_volumes: Mapping[str, Volume],
        cluster: LiveCluster,
        *,
        other_cluster: bool,
    ) -> None:
        """Prepare the plan. `served` and `old_volumes` are the backup's resources and PersistentVolumes."""
        self._request, self._selection, self._scan = request, selection, scan
        self._cluster, self._other_cluster = cluster, other_cluster
        self._by_kind = {(resource.group, resource.kind): resource for resource in served}
        claims_by_volume = {
            volume: self._in_target_namespace(key)
            for key, volume in scan.claims.items()
            if volume and self._in_target_namespace(key) not in cluster.claims
        }
        is_moved = request.target_namespace != request.namespace
        self._context = Context(
            backup=scan.backup,
            old_volumes=old_volumes,
            cluster=cluster,
            selected=scan.selected,
            other_cluster=other_cluster,
            is_copy=is_moved and request.namespace in cluster.active_namespaces,
            claims_by_volume=claims_by_volume,
        )
        self._shared: dict[str, list[str]] = {kinds.SERVICES: [], kinds.VOLUMES: [], kinds.CRON_JOBS: []}

    @property
    def shared_resources(self) -> SharedResources:
        """The objects planned so far that use resources outside the cluster."""
        return SharedResources(
            load_balancers=ObjectSample.of(self._shared[kinds.SERVICES]),
            volumes=ObjectSample.of(self._shared[kinds.VOLUMES]),
            cron_jobs=ObjectSample.of(self._shared[kinds.CRON_JOBS]),
        )

    def wants(self, resource: ApiResource, item: Json) -> bool:
        """True if the object is selected, or a selected one needs it."""
        return self._selection.includes(resource, item) or self._is_needed(resource, item)

    def target_key(self, resource: ApiResource, item: Json) -> Key:
        """Return the namespace and name that the object will have in the cluster."""
        namespace, name = kinds.key_of(item)
        if resource.name == kinds.NAMESPACES:
            return "", self._request.to_namespace or name
        return self._in_target_namespace((namespace, name))

    def decide(
        self, resource: ApiResource, item: Json, live: LiveObject | None, unknown: str = ""
    ) -> RestoreStep | None:
        """Plan the step for one object. Return None for an unselected dependency that needs no write.

        unknown: the error message, if the live object could not be read.
        """
        key = self.target_key(resource, item)
        is_selected = self._selection.includes(resource, item)
        if live and not live.terminating and not is_selected:
            return None
        controller = describe_controller(resource.name, item)
        # A generated object is written only as a missing dependency, e.g. a paused Deployment's ReplicaSet.
        if controller and (live or not self._is_needed(resource, item)):
            return _omit(resource, key, Action.SKIP, controller, routine=True)
        if reason := self._describe_exclusion(resource, item, live):
            # An unselected volume is not listed, because its claim reports what happened to it.
            return _omit(resource, key, Action.SKIP, reason) if is_selected else None
        if unknown or key[0] in self._cluster.terminating_namespaces:
            return _omit(resource, key, Action.REFUSE, unknown or "its namespace is still Terminating")
        step = self._plan_restorable(resource, item, live, is_selected=is_selected)
        # Add the state that `--wait` waits for. A workload that already exists gets it too, so that a
        # repeated restore does not succeed too early. So far, only a step that writes has a path.
        will_exist = bool(live or step.path)
        if Ref(resource.name, *key) in self._cluster.stranded:
            step = step.model_copy(update={"is_stranded": True})
        if will_exist and (expected := rule_for(resource.name).expect(item, self._scan.backup)):
            return step.model_copy(update={"expected": expected, "path": kinds.object_path(resource, key)})
        return step

    def _plan_restorable(
        self, resource: ApiResource, item: Json, live: LiveObject | None, *, is_selected: bool
    ) -> RestoreStep:
        """Plan an object that is not excluded. `item` is the backup's version, and `live` the cluster's."""
        content = clean(resource.name, item)
        if self._request.to_namespace:
            content = move(resource.name, content, self._request.namespace, self._request.to_namespace)
        is_named = self._selection.is_named(resource.name, item)
        draft = Draft(resource.name, item, content, is_selected=is_selected, is_named=is_named)
        # A controller's default object, or one that an interrupted restore left, counts as missing.
        if live is None or live.is_placeholder or self._is_unfinished(draft, live):
            return self._plan_write(resource, draft)
        return self._decide_existing(resource, draft, live)

    def _decide_existing(self, resource: ApiResource, draft: Draft, live: LiveObject) -> RestoreStep:
        """Plan an object that exists in the cluster: skip it, overwrite it, or add its missing owners."""
        item, key = draft.item, draft.key
        if live.terminating:
            return _omit(resource, key, Action.REFUSE, TERMINATING)
        volume = item["spec"].get("volumeName") if resource.name == kinds.CLAIMS else None
        if volume:
            self._record_claim_data(key[0], volume, live)
        self._preserve_autoscaled_replicas(resource, key, draft, live)
        differs = digest(resource.name, draft.content) != live.digest
        if differs and self._request.overwrite:
            return self._plan_write(resource, draft, live)
        if problem := self._describe_broken_owners(resource, item, live):
            return self._plan_owner_repair(resource, draft, problem)
        if volume and volume != live.spec.get("volumeName"):
            return _omit(resource, key, Action.SKIP, f"it exists, but is not bound to its volume {volume}")
        if differs:
            return _omit(resource, key, Action.SKIP, "it exists and differs; --overwrite replaces it")
        return _omit(resource, key, Action.SKIP, "it exists", routine=True)

    def _record_claim_data(self, namespace: str, original_volume: str, claim: LiveObject) -> None:
        """Record whether an existing claim still gives its namespace the data that it had at the backup.

        In a namespace without that data, the restore leaves out the state that depends on it.
        """
        if original_volume == claim.spec.get("volumeName"):
            self._context.has_data[namespace] = True
        elif claim.restored_owners is not None:
            # An earlier restore created the claim, and gave it an empty volume.
            self._context.has_data.setdefault(namespace, False)

    def _preserve_autoscaled_replicas(
        self, resource: ApiResource, key: Key, draft: Draft, live: LiveObject
    ) -> None:
        """Copy the live replica count into the draft if a HorizontalPodAutoscaler manages the object.

        A count of zero is not copied, because an autoscaler does not scale up from there.
        """
        if (resource.kind, key) in self._cluster.autoscaled and (replicas := live.spec.get("replicas")):
            draft.content = kinds.with_replicas(draft.content, replicas)
            draft.step["is_autoscaled"] = True
            draft.notes.append("its replica count is left to its HorizontalPodAutoscaler")

    def _plan_owner_repair(self, resource: ApiResource, draft: Draft, message: str) -> RestoreStep:
        return RestoreStep(
            resource=resource.name,
            planned=describe_object(resource, draft.key, Action.CREATE, message),
            path=kinds.object_path(resource, draft.key),
            content=draft.content,
            owners=self._list_owners(draft.item, draft.key),
        )

    def _plan_write(self, resource: ApiResource, draft: Draft, live: LiveObject | None = None) -> RestoreStep:
        """Return the step that creates or overwrites the object, unless its rule leaves it out."""
        key, name = draft.key, resource.name
        self._apply_rule(draft, live)
        if draft.omission:
            planned = describe_object(resource, key, *draft.omission, warnings=draft.warnings)
            return RestoreStep(resource=name, planned=planned)
        if self._other_cluster and _is_shared(name, draft.content):
            self._shared[name].append("/".join(filter(None, key)))
        action = Action.OVERWRITE if live else Action.CREATE
        message = "; ".join(draft.notes or draft.warnings)
        return RestoreStep(
            resource=name,
            planned=describe_object(resource, key, action, message, warnings=draft.warnings),
            path=kinds.object_path(resource, key),
            content=draft.content,
            notes=tuple(draft.notes),
            shown_digest=live.digest if live else "",
            owners=self._list_owners(draft.item, key),
            managed_fields=_list_managers(draft, overwrites=live is not None),
            **draft.step,
        )

    def _apply_rule(self, draft: Draft, live: LiveObject | None) -> None:
        """Let the kind's rule adjust the draft. Skip a risky object unless the user named its kind."""
        rule = rule_for(draft.resource)
        risk = "" if live else rule.describe_rerun_risk(draft.item, self._scan.backup)
        if self._context.is_copy and draft.key[0]:  # Only for an object with a namespace.
            risk = risk or rule.describe_copy_conflict(draft.item)
        if risk and draft.resource not in self._selection.resources:
            draft.omission = Action.SKIP, f"{risk}; to restore it, name it as KIND/NAME"
            return
        if risk:
            draft.warnings.append(risk)
        if live:
            rule.overwrite(draft, live.spec, self._context)
        else:
            rule.create(draft, self._context)

    def _describe_exclusion(self, resource: ApiResource, item: Json, live: LiveObject | None) -> str:
        if self._scan.was_namespace_terminating(kinds.key_of(item)[0]):
            return "its namespace was being deleted at the backup"
        if self._cluster.rotated and holds_credentials(resource.name, item):
            return OUTDATED_CREDENTIALS
        if reason := self._selection.describe_unnamed(resource.name, item):
            return reason
        if resource.name == kinds.VOLUMES and live is None:
            volumes = self._cluster.volumes
            return describe_lost_storage(Volume.of(item), volumes, other_cluster=self._other_cluster)
        is_named = self._selection.is_named(resource.name, item)
        return describe_exclusion(resource.name, item, is_named=is_named, other_cluster=self._other_cluster)

    def _is_needed(self, resource: ApiResource, item: Json) -> bool:
        """True if a selected object depends on this one, such as its namespace, CRD or volume."""
        namespace, name = kinds.key_of(item)
        if Ref(resource.name, namespace, name) in self._scan.needs:
            return rule_for(resource.name).can_be_added(item, self._context)
        needed_names: Mapping[str, Collection[str]] = {
            kinds.NAMESPACES: self._scan.needed_namespaces,
            # A CRD is named after its resource.
            kinds.CRDS: self._scan.needed_resources,
            kinds.VOLUMES: self._context.claims_by_volume,
        }
        is_existing_volume = resource.name == kinds.VOLUMES and name in self._cluster.volumes
        return not is_existing_volume and name in needed_names.get(resource.name, ())

    def _is_unfinished(self, draft: Draft, live: LiveObject) -> bool:
        """True if an interrupted restore left the object with a temporary spec, such as zero replicas."""
        # A restore must have written the object (`restored_owners`), and its spec must be unedited since.
        if live.terminating or live.restored_owners is None or live.generation != 1:
            return False
        specs = rule_for(draft.resource).list_unfinished_specs(draft, self._context)
        return any(digest(draft.resource, draft.content | {"spec": spec}) == live.digest for spec in specs)

    def _describe_broken_owners(self, resource: ApiResource, item: Json, live: LiveObject) -> str:
        """Return why an existing object's owner references must be set again; empty if they need not."""
        if Ref(resource.name, *kinds.key_of(item)) in self._cluster.stranded:
            return "it still refers to its deleted owner, so the garbage collector would delete it"
        lacks_owners = live.restored_owners is not None and any(
            owner["uid"] in self._scan.restorable
            and (owner["kind"], owner["name"]) not in live.restored_owners
            for owner in kinds.owners_of(item)
        )
        return "an earlier restore left it without its owners" if lacks_owners else ""

    def _list_owners(self, item: Json, key: Key) -> tuple[Owner, ...]:
        """Return the object's owners with their API paths. The path is empty if the backup lacks the kind."""
        owners = []
        for reference in kinds.owners_of(item):
            group = reference["apiVersion"].rpartition("/")[0]
            resource = self._by_kind.get((group, reference["kind"]))
            path = kinds.object_path(resource, (key[0], reference["name"])) if resource else ""
            owners.append(Owner(reference=reference, path=path))
        return tuple(owners)

    def _in_target_namespace(self, key: Key) -> Key:
        """Return the key in the target namespace. A cluster-scoped object keeps its key."""
        namespace, name = key
        return (self._request.to_namespace or namespace, name) if namespace else key


def describe_object(
    resource: ApiResource,
    key: Key,
    action: Action,
    message: str,
    *,
    routine: bool = False,
    warnings: Sequence[str] = (),
) -> PlannedObject:
    return PlannedObject(
        namespace=key[0],
        group=resource.group,
        kind=resource.kind,
        name=key[1],
        action=action,
        message=message,
        routine=routine,
        warnings=tuple(warnings),
    )


def _omit(
    resource: ApiResource, key: Key, action: Action, message: str, *, routine: bool = False
) -> RestoreStep:
    """Return a step that writes nothing, and only reports why the object is skipped or refused."""
    return RestoreStep(
        resource=resource.name, planned=describe_object(resource, key, action, message, routine=routine)
    )


def _is_shared(resource: str, content: Json) -> bool:
    """True for a load balancer, cloud volume or active CronJob, which two clusters would both act on."""
    if resource == kinds.SERVICES:
        return is_balancer(content["spec"])
    if resource == kinds.VOLUMES:
        return not Volume.of(content).is_local
    return resource == kinds.CRON_JOBS and not content["spec"].get("suspend")


def _list_managers(draft: Draft, *, overwrites: bool) -> tuple[Json, ...]:
    """Return the field managers to restore, so that a server-side apply does not conflict with the restore.

    Restoring them costs a request, so a new object gets them only if a manager has used server-side apply.
    """
    restored_subresources = ("", "status") if "status" in draft.step else ("",)
    in_backup = draft.item["metadata"].get("managedFields") or ()
    entries = tuple(entry for entry in in_backup if entry.get("subresource", "") in restored_subresources)
    return entries if overwrites or any(entry.get("operation") == "Apply" for entry in entries) else ()
