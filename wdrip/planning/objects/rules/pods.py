"""Rules for Pods, Jobs and CronJobs, and the base rule for all kinds with a pod template."""

import re
from collections.abc import Collection, Iterable

from wdrip.models.objects.steps import Expectation
from wdrip.planning.objects import kinds
from wdrip.planning.objects.kinds import Json, Ref, pick, without
from wdrip.planning.objects.rules.base import BackupFacts, Context, Draft, Rule
from wdrip.planning.objects.rules.cluster import warn_of_lost_bindings

_CLASSES = {"priorityClassName": kinds.PRIORITY_CLASSES, "runtimeClassName": kinds.RUNTIME_CLASSES}
_JOB_UID_LABELS = ("controller-uid", "batch.kubernetes.io/controller-uid")
_JOB_ENDS = frozenset({"Complete", "Failed", "SuccessCriteriaMet", "FailureTarget"})
_TOKEN_VOLUME = re.compile(r"kube-api-access-\w{5}|.+-token-\w{5}")
_TOKEN_PATH = "/var/run/secrets/kubernetes.io/serviceaccount"  # noqa: S105 - a path

_FINISHED = "it had finished, and does not run again"
_STARTS_AGAIN = "it had not finished, and starts again"
_RUNS_TWICE = "it would run in both namespaces"


class Workload(Rule):
    """Adds a workload's PriorityClass and RuntimeClass, without which admission rejects its pods."""

    pod_spec: tuple[str, ...] = ("spec", "template", "spec")
    """The path of the pod spec within the object."""

    def remember(self, resource: str, item: Json, backup: BackupFacts) -> None:
        """Record the workload's owners, so that a restore does not mistake them for finished tasks."""
        backup.workload_owners.update(owner["uid"] for owner in kinds.owners_of(item))

    def list_needs(self, item: Json, backup: BackupFacts) -> Iterable[Ref]:
        return self._list_classes(item)

    def list_related(self, item: Json, backup: BackupFacts) -> Iterable[Ref]:
        namespace, _ = kinds.key_of(item)
        service_account = namespace, self._account_of(item)
        return *self._list_classes(item), *backup.cluster_bindings.get(service_account, ())

    def create(self, draft: Draft, context: Context) -> None:
        warn_of_lost_bindings(draft, self._account_of(draft.item), context)
        for ref in self._list_classes(draft.item):
            if context.cluster.lacks(ref) and ref not in context.backup.classes:
                draft.warnings.append(f"no pod can start: neither the cluster nor the backup has {ref}")

    def expect(self, item: Json, backup: BackupFacts) -> Expectation | None:
        return Expectation()

    def _account_of(self, item: Json) -> str:
        return kinds.nested(item, *self.pod_spec).get("serviceAccountName") or "default"

    def _list_classes(self, item: Json) -> list[Ref]:
        """Return the PriorityClass and RuntimeClass that the pod spec names."""
        spec = kinds.nested(item, *self.pod_spec)
        return [Ref(resource, "", spec[field]) for field, resource in _CLASSES.items() if spec.get(field)]


class Pod(Workload):
    """Removes a pod's node, priority and token volume, which the scheduler and admission set again."""

    pod_spec = ("spec",)

    def remember(self, resource: str, item: Json, backup: BackupFacts) -> None:
        """Count the Ready pods of each owner."""
        if "Ready" in kinds.true_conditions(item) and not kinds.is_terminating(item):
            backup.ready_pods.update(owner["uid"] for owner in kinds.owners_of(item))

    def clean(self, content: Json) -> None:
        content["spec"] = _clean_pod_spec(content["spec"])

    def describe_controller(self, item: Json) -> str:
        # The kubelet recreates the mirror pod of a static pod.
        return "Kubernetes" if "kubernetes.io/config.mirror" in kinds.annotations_of(item) else ""

    def describe_exclusion(self, item: Json, *, is_named: bool) -> str:
        return _FINISHED if kinds.nested(item, "status").get("phase") in ("Succeeded", "Failed") else ""

    def create(self, draft: Draft, context: Context) -> None:
        super().create(draft, context)
        if draft.item["spec"].get("restartPolicy") in ("Never", "OnFailure"):
            draft.notes.append(_STARTS_AGAIN)

    def keep(self, replacement: Json, live: Json) -> Json:
        """Keep the live spec if it differs only in generated fields, which an update cannot remove."""
        is_same = _clean_pod_spec(live["spec"]) == replacement["spec"]
        return replacement | pick(live, "spec") if is_same else replacement


class Job(Workload):
    """Removes a Job's generated selector. It contains the old uid, so the API server would reject it."""

    def clean(self, content: Json) -> None:
        spec = content["spec"]
        if spec.get("manualSelector"):
            return
        # The generated labels and selector contain the old Job's uid, which the API server would reject.
        kinds.drop_metadata(content, "labels", _JOB_UID_LABELS)
        metadata = spec["template"].get("metadata") or {}
        labels = without(metadata.get("labels"), _JOB_UID_LABELS)
        template = spec["template"] | {"metadata": metadata | {"labels": labels}}
        content["spec"] = without(spec, ("selector",)) | {"template": template}

    def describe_controller(self, item: Json) -> str:
        owner = kinds.controller_of(item)
        return f"CronJob {owner['name']}" if owner.get("kind") == "CronJob" else ""

    def describe_exclusion(self, item: Json, *, is_named: bool) -> str:
        return _FINISHED if kinds.true_conditions(item) & _JOB_ENDS else ""

    def describe_copy_conflict(self, item: Json) -> str:
        return "" if item["spec"].get("suspend") else _RUNS_TWICE

    def create(self, draft: Draft, context: Context) -> None:
        super().create(draft, context)
        draft.notes.append(_STARTS_AGAIN)

    def keep(self, replacement: Json, live: Json) -> Json:
        """Keep the live Job's generated selector and pod labels, which are immutable."""
        spec = replacement["spec"]
        if spec.get("manualSelector"):
            return replacement
        template = spec["template"] | pick(live["spec"]["template"], "metadata")
        return replacement | {"spec": spec | pick(live["spec"], "selector") | {"template": template}}


class CronJob(Workload):
    pod_spec = ("spec", "jobTemplate", *Workload.pod_spec)

    def describe_copy_conflict(self, item: Json) -> str:
        return "" if item["spec"].get("suspend") else _RUNS_TWICE

    def expect(self, item: Json, backup: BackupFacts) -> Expectation | None:
        return None


def _clean_pod_spec(old: Json) -> Json:
    """Return the pod spec without the fields and the token volume that Kubernetes added."""
    spec = without(old, ("nodeName", "priority", "preemptionPolicy", "overhead", "ephemeralContainers"))
    groups = [group for group in ("initContainers", "containers") if group in spec]
    tokens = {
        mount["name"]
        for group in groups
        for container in spec[group]
        for mount in container.get("volumeMounts") or ()
        if mount["mountPath"] == _TOKEN_PATH and _TOKEN_VOLUME.fullmatch(mount["name"])
    }
    for group in groups:
        spec[group] = [_without_named(container, "volumeMounts", tokens) for container in spec[group]]
    return _without_named(spec, "volumes", tokens)


def _without_named(parent: Json, field: str, names: Collection[str]) -> Json:
    """Return `parent` without the named entries of its list `field`. An empty list is dropped."""
    remaining = [entry for entry in parent.get(field) or () if entry["name"] not in names]
    return without(parent, (field,)) | ({field: remaining} if remaining else {})
