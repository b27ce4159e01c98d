"""Updating the labels and taints of a pool's Nodes, and copying those that users set to a replacement.

Like `kubectl apply`, wdrip makes only the changes between the spec that it last applied to a Node and the
present one. So a start-up taint that its controller has removed stays removed.
"""

from collections.abc import Mapping
from typing import Any

from pydantic import ValidationError

from wdrip import names
from wdrip.models.api.node_pool import NodeMarks
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.pools.machines import has_launch_ended, join_deadline
from wdrip.planning.pools.outdated import find_rollout
from wdrip.planning.pools.spec import find_pool_problems

_Json = dict[str, Any]

_SYSTEM_PREFIXES = ("node.kubernetes.io/", "node.cloudprovider.kubernetes.io/", "wdrip/")
"""Labels and taints with these prefixes describe one machine, and are never copied."""

_MASTER_TAINTS = frozenset({"node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"})

_CARRIED_LABELS = "wdrip/carried-labels"
"""The annotation with the keys of copied labels. wdrip wrote them, but they still count as user labels."""


def find_stale_nodes(plane: ControlPlane) -> dict[str, tuple[str, str]]:
    """Map each Node with outdated labels or taints to (last applied, desired).

    A Node without the last-applied annotation is assumed to match the first spec that wdrip saw of its pool.
    Otherwise, upgrading wdrip would suddenly apply edits that were made to the pool long before.
    """
    if plane.memory.pause is not None:
        return {}
    config = plane.config
    stale = {}
    for pool in plane.observation.node_pools or ():
        pool_memory = (plane.memory.pools or {}).get(pool.name)
        desired = pool.spec.marks.text
        if pool_memory is None or not pool_memory.first_marks or pool.deleting:
            continue
        if find_pool_problems(pool, config, config.iaas.all_zones):
            continue
        for machine in plane.machines_by_pool.get(pool.name, ()):
            node = plane.nodes.get(machine.node_name)
            has_ended = has_launch_ended(plane, machine)
            if node is None or node.paused or node.deleted is not None:
                continue
            # A new Node gets its annotation from the step GrowPools. Skip the Node while that step may still
            # be running: it has recorded no attempt yet, and the deadline for the join has not passed.
            joining = not node.last_applied and not has_ended and plane.at < join_deadline(plane, machine)
            applied = node.last_applied or pool_memory.first_marks
            if not joining and applied != desired:
                stale[node.name] = applied, desired
    return stale


def find_outdated_taint_changes(plane: ControlPlane) -> dict[str, bool]:
    """Return the Nodes that must get (True) or lose (False) the taint that keeps pods off outdated Nodes."""
    if plane.memory.pause is not None or plane.observation.node_pools is None:
        return {}
    rollouts = [find_rollout(plane, pool) for pool in plane.observation.node_pools]
    active = (rollout for rollout in rollouts if rollout.is_active)
    outdated = [machine.node_name for rollout in active for machine in rollout.replaceable]
    marked = {node.name for node in plane.nodes.values() if node.marked_outdated}
    to_untaint = sorted(marked.difference(outdated))
    to_taint = [name for name in outdated if name in plane.nodes and name not in marked]
    return dict.fromkeys(to_untaint, False) | dict.fromkeys(to_taint, True)


def find_stale_exclusions(plane: ControlPlane) -> list[str]:
    """Return the Nodes that are still excluded from load balancers although their drain was abandoned."""
    return [node.name for node in plane.nodes.values() if node.excluded_by_wdrip and not node.unschedulable]


def plan_outdated_taint(node: _Json, *, outdated: bool) -> _Json:
    """Return the merge patch that adds or removes `names.TAINT_OUTDATED`."""
    taints = [taint for taint in _taints(node) if taint["key"] != names.TAINT_OUTDATED]
    if outdated:
        taints.append({"key": names.TAINT_OUTDATED, "effect": "PreferNoSchedule"})
    patch = _patch(node, {}, taints)
    patch["metadata"]["annotations"] = {names.TAINT_OUTDATED: "true" if outdated else None}
    return patch


def plan_update(node: _Json, applied: str, desired: str) -> _Json:
    """Return the merge patch that changes the Node's labels and taints from `applied` to `desired`."""
    old, new = _parse(applied), _parse(desired)
    labels: dict[str, str | None] = {key: None for key in old.labels if key not in new.labels}
    labels |= {key: value for key, value in new.labels.items() if old.labels.get(key) != value}
    added = [taint for taint in new.taints if taint not in old.taints]
    removed = [taint for taint in old.taints if taint not in new.taints]
    # A Node can have only one taint per key and effect, so an added taint replaces any that is there.
    dropped = {(taint.key, taint.effect) for taint in (*removed, *added)}
    taints = [taint for taint in _taints(node) if _identity(taint) not in dropped]
    patch = _patch(node, labels, [*taints, *(taint.model_dump(exclude_defaults=True) for taint in added)])
    patch["metadata"]["annotations"] = {names.ANNOTATION_LAST_APPLIED: desired}
    return patch


def plan_carry_over(old: _Json, new: _Json) -> _Json | None:
    """Return the merge patch that copies users' labels and taints from `old` to `new`, if there are any.

    A user's label is one that kubectl wrote. The API server does not record who added a taint, so every
    taint counts that comes from neither Kubernetes nor the pool's spec.
    """
    new_labels = new["metadata"].get("labels") or {}
    user_labels = find_user_labels(old)
    labels = {
        key: value
        for key, value in (old["metadata"].get("labels") or {}).items()
        if key in user_labels and key not in new_labels and not key.startswith(_SYSTEM_PREFIXES)
    }
    new_taints = set(map(_identity, _taints(new)))
    # A user may have untainted a master to run pods on it.
    removed = _MASTER_TAINTS - {taint["key"] for taint in _taints(old)}
    taints = [taint for taint in _taints(new) if taint["key"] not in removed]
    taints += [taint for taint in _find_user_taints(old, new) if _identity(taint) not in new_taints]
    if not labels and taints == _taints(new):
        return None
    patch = _patch(new, labels, taints)
    if labels:
        carried = ",".join(sorted(find_user_labels(new) | labels.keys()))
        patch["metadata"]["annotations"] = {_CARRIED_LABELS: carried}
    return patch


def plan_undo_carry_over(old: _Json, new: _Json) -> _Json | None:
    """Return the merge patch that removes from `new` the labels and taints copied from `old`, if any."""
    copied = _find_user_taints(old, new)
    taints = [taint for taint in _taints(new) if taint not in copied]
    carried = _annotation(new, _CARRIED_LABELS).split(",")
    new_labels = new["metadata"].get("labels") or {}
    labels = {
        key: None
        for key, value in (old["metadata"].get("labels") or {}).items()
        if key in carried and new_labels.get(key) == value
    }
    return _patch(new, labels, taints) if labels or taints != _taints(new) else None


def _find_user_taints(old: _Json, new: _Json) -> list[_Json]:
    """Return the old Node's taints that came from neither the pool's spec nor the system."""
    declared = [_parse(_annotation(node, names.ANNOTATION_LAST_APPLIED)) for node in (old, new)]
    known: set[tuple[str, str]] = {(taint.key, taint.effect) for marks in declared for taint in marks.taints}
    return [
        taint
        for taint in _taints(old)
        if _identity(taint) not in known and not taint["key"].startswith(_SYSTEM_PREFIXES)
    ]


def find_user_labels(node: Mapping[str, Any]) -> set[str]:
    """Return the keys of the labels that kubectl wrote, on this Node or on one that it has replaced."""
    by_kubectl = {
        key.removeprefix("f:")
        for entry in node["metadata"].get("managedFields") or ()
        if entry.get("manager", "").startswith("kubectl")
        for key in entry.get("fieldsV1", {}).get("f:metadata", {}).get("f:labels", {})
    }
    return by_kubectl | set(filter(None, _annotation(node, _CARRIED_LABELS).split(",")))


def _annotation(node: Mapping[str, Any], name: str) -> str:
    return str((node["metadata"].get("annotations") or {}).get(name, ""))


def _patch(node: _Json, labels: Mapping[str, str | None], taints: list[_Json]) -> _Json:
    """Return a merge patch that sets these labels (None removes one) and replaces the Node's taints."""
    patch: _Json = {"metadata": {"labels": dict(labels)}}
    if taints != _taints(node):
        # A merge patch replaces the whole list, so it must fail if another writer was faster.
        patch["metadata"]["resourceVersion"] = node["metadata"].get("resourceVersion")
        patch["spec"] = {"taints": taints}
    return patch


def _taints(node: _Json) -> list[_Json]:
    return list(node.get("spec", {}).get("taints") or ())


def _identity(taint: _Json) -> tuple[str, str]:
    return taint["key"], taint["effect"]


def _parse(text: str) -> NodeMarks:
    """Parse the last-applied annotation. A damaged one counts as empty."""
    try:
        return NodeMarks.model_validate_json(text)
    except ValidationError:
        return NodeMarks()
