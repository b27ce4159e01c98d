"""Keeps the import paths and names of 0.3.0 working. See docs/reference/compatibility.md.

Each module in the table is created when a program imports it. Those that need code are files in `_moved`.
"""

import sys
from collections.abc import Mapping, Sequence
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any, NamedTuple


class _Moved(NamedTuple):
    """A module of 0.3.0. It has all public names of today's `module`, and the old names listed here."""

    module: str
    names: Mapping[str, str] = {}
    """Today's name by old name. A name from another module has its full path."""
    parameters: Mapping[str, Mapping[str, str]] = {}
    """Renamed parameters, by the function's old name."""
    members: Mapping[str, Mapping[str, str]] = {}
    """Renamed members, by class."""
    reasons: Sequence[str] = ()
    """String constants that have become members of `Reason`."""


_MODULES = {
    "addon": _Moved(
        "wdrip.models.observation.addon",
        {"unknown": "addons_unknown", "unfinished": "recovery_unfinished"},
        parameters={"unknown": {"why": "error"}},
        reasons=["ADMISSION_BLOCKS"],
    ),
    "answer": _Moved("wdrip.models.base.answer"),
    "audit_policy": _Moved("wdrip.models.config.audit_policy", {"MOST_CHARACTERS": "MAX_CHARACTERS"}),
    "backup_health": _Moved("wdrip.models.backup.health"),
    "backup_request": _Moved("wdrip.models.backup.requests"),
    "carried": _Moved(
        "wdrip.models.base.workflow_state",
        {"Carried": "WorkflowState", "read_carried": "read_workflow_state"},
    ),
    "cidrs": _Moved(
        "wdrip.models.base.cidrs",
        {"normalise": "parse_cidr", "reserved_for": "find_reserved_use", "free_range": "find_free_range"},
    ),
    "cluster_config": _Moved("wdrip.models.config.cluster"),
    "cluster_ref": _Moved("wdrip.models.cluster.reference"),
    "component_arguments": _Moved("wdrip.models.config.component_arguments"),
    "cron": _Moved("wdrip.models.base.cron"),
    "decision": _Moved(
        "wdrip.models.reconcile.decision",
        {"Gate": "Gate"},  # It is not in `__all__`.
        reasons=[
            "REFUSED",
            "REPLICAS_REFUSED",
            "NO_MASTER_SET",
            "STRAY_MACHINES",
            "NOT_SEEN_YET",
            "LAUNCH_FAILED",
            "QUOTA_EXCEEDED",
        ],
    ),
    "kept_memory": _Moved("wdrip.models.reconcile.stored_memory", {"KeptMemory": "StoredMemory"}),
    "kubelet_arguments": _Moved(
        "wdrip.models.config.kubelet_arguments", {"not_allowed": "find_disallowed_flags"}
    ),
    "log_reference": _Moved("wdrip.models.base.log_reference", {"with_log": "append_log_reference"}),
    "manifests": _Moved(
        "wdrip.models.config.manifests",
        {"MOST_BYTES": "MAX_BYTES", "packed": "pack_manifests", "unpacked": "unpack_manifests"},
        members={"Manifest": {"in_words": "description"}},
    ),
    "masters_target": _Moved(
        "wdrip.models.reconcile.master_replicas",
        {"TargetVerdict": "ReplicasCheck", "judge_target": "check_replicas"},
    ),
    "members": _Moved("wdrip.models.reconcile.members"),
    "memory": _Moved(
        "wdrip.models.reconcile.memory",
        {
            "REMEMBERED": "RETENTION",
            "GROWTHS_REMEMBERED": "GROWTH_RETENTION",
            "MOST_ATTEMPTS": "MAX_ATTEMPTS",
            "latest": "latest_attempts",
        },
        parameters={"latest": {"most": "limit"}},
    ),
    "node_pool": _Moved(
        "wdrip.models.api.node_pool",
        {
            "MOST_MACHINES": "MAX_MACHINES",
            "MOST_ZONES": "MAX_ZONES",
            "MOST_TAGS": "MAX_TAGS",
            "MOST_CPU": "MAX_CPU",
            "MOST_MEMORY": "MAX_MEMORY",
            "MOST_TAINTS": "MAX_TAINTS",
            "MOST_LABELS": "MAX_LABELS",
            "MOST_ARGUMENTS": "MAX_ARGUMENTS",
            "LONGEST_DRAIN_SECONDS": "MAX_DRAIN_SECONDS",
        },
    ),
    "operation": _Moved("wdrip.models.cluster.operation", {"MOST_OPERATIONS": "MAX_OPERATIONS"}),
    "optional_addon": _Moved(
        "wdrip.models.config.optional_addon",
        {"chosen": "enabled_addons", "with_packages": "addons_of_packages"},
    ),
    "owner": _Moved("wdrip.models.cluster.owner", {"namespace_id_of": "get_namespace_id"}),
    "patterns": _Moved("wdrip.models.base.patterns", {"PLACE": "REGION_OR_ZONE", "whole": "anchor"}),
    "provider_config": _Moved("wdrip.models.config.provider"),
    "quorum_loss": _Moved("wdrip.models.config.quorum_loss", reasons=["APPROVAL_NEEDED"]),
    "reading": _Moved(
        "wdrip.models.base.parsing",
        {
            "StrictInt": "pydantic.StrictInt",
            "Whole": "pydantic.StrictInt",
            "refuse": "field_error",
            "as_written": "validate_as_user_input",
        },
    ),
    "recovery_stages": _Moved(
        "wdrip.models.recovery.stages",
        {"stages_of": "list_stages", "missing_before": "missing_prerequisites"},
    ),
    "refusal": _Moved("wdrip.models.base.refusal", {"explain": "describe_failure"}),
    "resources": _Moved(
        "wdrip.models.api.resources",
        {
            "MASTER_SETS_DEFINITION": "MASTER_SET_CRD",
            "NODE_POOLS_DEFINITION": "NODE_POOL_CRD",
            "master_set_definition": "master_set_crd",
            "node_pool_definition": "node_pool_crd",
            "for_server": "adapt_to_server",
            "written_again": "restored_manifest",
        },
        parameters={"written_again": {"kept": "stored"}},
    ),
    "settings": _Moved("wdrip.models.cluster.settings"),
    "shared_resources": _Moved("wdrip.models.backup.shared_resources"),
    "step_kind": _Moved("wdrip.models.reconcile.step_kind"),
    "stored": _Moved("wdrip.models.base.stored"),
    "text": _Moved(
        "wdrip.models.base.text",
        {
            "LONGEST": "MAX_TEXT_LENGTH",
            "shortened": "truncate",
            "within_bytes": "truncate_bytes",
            "some": "abbreviate_list",
        },
        parameters={"some": {"most": "limit"}},
    ),
    "version": _Moved("wdrip.models.base.version", {"numbers": "parse_version"}),
}


class _Finder:
    """Finds and loads the modules in `_MODULES` for Python's import system."""

    def find_spec(self, fullname: str, path: object = None, target: object = None) -> ModuleSpec | None:
        del path, target
        package, _, name = fullname.rpartition(".")
        # Inheriting from `importlib.abc.Loader` would slow down the start of every command.
        loader: Any = self
        return ModuleSpec(fullname, loader) if package == "wdrip.models" and name in _MODULES else None

    def create_module(self, spec: ModuleSpec) -> None:
        """Let Python create an ordinary empty module."""

    def exec_module(self, module: ModuleType) -> None:
        """Fill a module at an old import path with the moved module's names, and aliases of renamed ones."""
        moved, namespace = _MODULES[module.__name__.rpartition(".")[2]], vars(module)
        current = _import(moved.module)
        public = getattr(current, "__all__", [name for name in vars(current) if not name.startswith("_")])
        namespace.update({name: getattr(current, name) for name in public})
        for old, new in moved.names.items():
            path, _, name = new.rpartition(".")
            namespace[old] = getattr(_import(path) if path else current, name)
        # These string constants have become members of the enum `Reason`.
        for name in moved.reasons:
            namespace["Reason"] = _import("wdrip.models.api.conditions").Reason
            namespace[name] = namespace["Reason"][name].value
        if moved.parameters or moved.members:
            from wdrip.models.base.renamed import alias_members, alias_parameters

            for name, aliases in moved.parameters.items():
                namespace[name] = alias_parameters(**aliases)(namespace[name])
            for name, aliases in moved.members.items():
                alias_members(namespace[name], **aliases)


def _import(path: str) -> ModuleType:
    """Import a module as an import statement does."""
    # `importlib.import_module` bypasses the import hook of Temporal's sandbox, and could create a second
    # copy of a module that should be passed through.
    return __import__(path, fromlist=["*"])


def install_finder() -> None:
    """Add the finder to the import system, once per process."""
    # Temporal's sandbox may run this module again for each workflow, with a new `_Finder` class each time.
    if not any(type(finder).__module__ == __name__ for finder in sys.meta_path):
        sys.meta_path.append(_Finder())
