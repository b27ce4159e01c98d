"""Rules for PersistentVolumeClaims, PersistentVolumes and VolumeSnapshots."""

from collections.abc import Iterable

from wdrip.models.objects.steps import Binding
from wdrip.planning.objects import kinds
from wdrip.planning.objects.kinds import Json, Ref, pick, without
from wdrip.planning.objects.rules.base import BackupFacts, Context, Draft, Rule
from wdrip.planning.objects.volumes import describe_lost_storage, describe_unavailable, prepare_volume

_SOURCES = ("dataSourceRef", "dataSource")


class Claim(Rule):
    """Binds a claim to its old volume, or drops references to missing objects, which keep it Pending."""

    def list_needs(self, item: Json, backup: BackupFacts) -> Iterable[Ref]:
        if name := item["spec"].get("storageClassName"):
            yield Ref(kinds.STORAGE_CLASSES, "", name)

    def list_related(self, item: Json, backup: BackupFacts) -> Iterable[Ref]:
        return *self.list_needs(item, backup), *filter(None, [_find_source(item, backup)])

    def create(self, draft: Draft, context: Context) -> None:
        """Bind the claim to its old volume if possible. Otherwise report that it starts without its data."""
        volume_name = draft.item["spec"].get("volumeName")
        source = _find_source(draft.item, context.backup)
        if not volume_name:
            if source and context.cluster.lacks(source):
                draft.warnings.append(f"it stays Pending until its data source {source} exists")
        elif problem := _bind(draft, volume_name, context):
            # `has_data` says for each namespace whether any of its claims gets its old volume back.
            context.has_data.setdefault(draft.key[0], False)
            draft.notes.append(f"without its data: {problem}")
            self._request_new_volume(draft, source, context)
        else:
            context.has_data[draft.key[0]] = True

    def export(self, draft: Draft, context: Context) -> None:
        """Warn if the claim's volume is not exported too. Unbind the claim if that volume is not retained."""
        name = draft.item["spec"].get("volumeName")
        if not name or name in context.claims_by_volume:
            return
        old = context.old_volumes.get(name)
        if old is None or describe_lost_storage(old, {}, other_cluster=False):
            _drop(draft, "volumeName", *_SOURCES)
            draft.warnings.append("it gets an empty volume, because its old volume is not retained")
        else:
            draft.warnings.append("if its volume is Released, remove the uid from that volume's claimRef")

    def keep(self, replacement: Json, live: Json) -> Json:
        return replacement | pick(live, "spec")

    def _request_new_volume(self, draft: Draft, source: Ref | None, context: Context) -> None:
        """Remove the references to the old volume and to a missing data source, and warn of the result."""
        has_source = source is not None and not context.cluster.lacks(source)
        _drop(draft, "volumeName")
        if not has_source:
            _drop(draft, *_SOURCES)
        if not self._can_be_provisioned(draft.item, context):
            draft.warnings.append("it stays Pending until you provide a volume that matches it")
        elif has_source:
            draft.warnings.append(f"it gets a new volume from {source}")
        else:
            draft.warnings.append("it gets an empty volume")

    def _can_be_provisioned(self, item: Json, context: Context) -> bool:
        """True if the claim asks for a new volume, from a class that is in the backup or the cluster."""
        if item["spec"].get("selector") or item["spec"].get("storageClassName") == "":
            return False
        classes = self.list_needs(item, context.backup)
        return all(ref in context.backup.classes or not context.cluster.lacks(ref) for ref in classes)


class PersistentVolume(Rule):
    def clean(self, content: Json) -> None:
        """Remove the claim's uid, so that the volume is reserved for a new claim of that name."""
        if claim := content["spec"].get("claimRef"):
            content["spec"] = content["spec"] | {"claimRef": without(claim, ("uid", "resourceVersion"))}

    def create(self, draft: Draft, context: Context) -> None:
        draft.content = prepare_volume(draft.content, context.claims_by_volume.get(draft.key[1]))
        draft.notes.append("created with reclaim policy Retain; check that its storage still exists")

    def export(self, draft: Draft, context: Context) -> None:
        if draft.item["spec"].get("persistentVolumeReclaimPolicy") == "Delete":
            draft.warnings.append(
                "its storage is deleted with its claim; check that the storage still exists"
            )

    def keep(self, replacement: Json, live: Json) -> Json:
        return replacement | pick(live, "spec")


class VolumeSnapshot(Rule):
    def describe_rerun_risk(self, item: Json, backup: BackupFacts) -> str:
        source_claim = item["spec"]["source"].get("persistentVolumeClaimName")
        return "it would become a snapshot of the present data" if source_claim else ""


def _bind(draft: Draft, name: str, context: Context) -> str:
    """Plan to bind a claim to its old volume. Return why that is impossible, or an empty string."""
    volumes, old_key = context.cluster.volumes, kinds.key_of(draft.item)
    live = volumes.get(name)
    old_volume = context.old_volumes.get(name) or live
    if old_volume is None:
        return f"volume {name} is gone"
    if live is None:
        problem = describe_lost_storage(old_volume, volumes, other_cluster=context.other_cluster)
    else:
        problem = describe_unavailable(live, old_volume.storage, old_key, draft.key)
    if not problem:
        path = f"/api/v1/{kinds.VOLUMES}/{name}"
        draft.step["binding"] = Binding(path=path, storage=old_volume.storage, old_claim=old_key)
        draft.notes.append(f"with its volume {name}" + ("" if live else ", which was gone"))
        if draft.key != old_key and not context.other_cluster:
            draft.notes.append(f"a later restore of {old_key[0]} cannot use that volume")
    return problem


def _find_source(claim: Json, backup: BackupFacts) -> Ref | None:
    """Return the claim's data source, e.g. a VolumeSnapshot; None if it has none of a known kind."""
    for source in filter(None, pick(claim["spec"], *_SOURCES).values()):
        if resource := backup.resources.get((source.get("apiGroup") or "", source["kind"])):
            return Ref(resource, source.get("namespace") or kinds.key_of(claim)[0], source["name"])
    return None


def _drop(draft: Draft, *fields: str) -> None:
    draft.content["spec"] = without(draft.content["spec"], fields)
