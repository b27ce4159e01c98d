"""Selects the preflight checks that apply to a change, runs them, and collects their findings."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial, wraps
from logging import getLogger

from activities.change.preflight import checks, proxy_mode
from activities.change.preflight.reads import Reads
from activities.support.clients import Clients
from activities.support.parallel import run_parallel
from wdrip.errors import WdripError
from wdrip.models.base.text import truncate_bytes
from wdrip.models.change.plan import ChangePlan
from wdrip.models.change_state.change import ChangeStage
from wdrip.models.change_state.findings import Finding, PreflightFinding, Severity, Status
from wdrip.models.change_state.findings import PreflightCheck as Check
from wdrip.models.cluster.record import ClusterRecord
from wdrip.planning.change.preflight.scope import Scope

_Rule = Callable[[Reads], Iterable[Finding]]

_ROLLBACK_CHECKS = (Check.WEBHOOKS, Check.BUDGETS, Check.NODES, Check.CAPACITY)

_log = getLogger(__name__)

MAX_PER_CHECK = 8
_MAX_BYTES = 600
"""The size limit of a problem or a remedy. Both can quote names that users chose."""


_SEVERITIES = {
    Status.FAILED: Severity.ERROR,
    Status.WARNING: Severity.WARNING,
    Status.UNKNOWN: Severity.UNKNOWN,
}


def run_preflight(
    clients: Clients, record: ClusterRecord, stages: Sequence[ChangeStage]
) -> list[PreflightFinding]:
    """Return what would make these stages fail, errors first. A failed read is an Unknown finding.

    Raises InvalidInput if a create would reject the new configuration. That check may raise cloud errors.
    """
    scope = Scope.of(record, stages)
    checks.require_valid_target(clients, scope)
    return _run_rules(clients, scope, _select_rules(scope))


def check_rollback(clients: Clients, record: ClusterRecord, plan: ChangePlan) -> list[PreflightFinding]:
    """Return the findings for a rollback. A rollback may be urgent, so none of them is an error."""
    scope = Scope.of_rollback(record, plan)
    rules = [
        (check, _downgrade_to_warnings(rule))
        for check, rule in _select_rules(scope)
        if check in _ROLLBACK_CHECKS or rule is checks.check_new_kubelet_gates
    ]
    return _run_rules(clients, scope, rules)


def _downgrade_to_warnings(rule: _Rule) -> _Rule:
    @wraps(rule)
    def warn(reads: Reads) -> Iterator[Finding]:
        return (replace(problem, status=Status.WARNING) for problem in rule(reads))

    return warn


def _run_rules(
    clients: Clients, scope: Scope, rules: Sequence[tuple[Check, _Rule]]
) -> list[PreflightFinding]:
    with Reads(clients, scope) as reads:
        results = run_parallel([partial(_run_rule, rule, reads) for _, rule in rules], len(rules))
    return _summarize(
        (check, finding) for (check, _), findings in zip(rules, results, strict=True) for finding in findings
    )


def _select_rules(scope: Scope) -> list[tuple[Check, _Rule]]:
    masters, workers, machines = scope.replaces_masters, scope.replaces_workers, scope.replaces_machines
    # A create may have fallen back to another mode, so only a switched one is known to need its kernel.
    old_image = scope.record.config.iaas.image
    has_new_image = bool(scope.record.switched_proxy_mode) and scope.target.iaas.image != old_image
    table: list[tuple[Check, _Rule, bool]] = [
        (Check.SKEW, checks.check_skew, scope.is_upgrade),
        (Check.HEALTH, checks.check_nodes_ready, machines),
        (Check.HEALTH, checks.check_joins, machines),
        (Check.ETCD, checks.check_members, masters),
        (Check.ARGUMENTS, checks.check_configured_gates, machines),
        (Check.ARGUMENTS, checks.check_new_kubelet_gates, machines),
        (Check.ARGUMENTS, checks.check_edited_gates, machines),
        (Check.ARGUMENTS, checks.check_edited_flags, masters),
        (Check.ARGUMENTS, checks.check_pool_gates, workers),
        (Check.MANIFESTS, checks.check_static_pods, machines),
        (Check.APIS, checks.check_requests, scope.raises_minor),
        (Check.APIS, checks.check_alpha_objects, scope.raises_minor),
        (Check.CRDS, checks.check_crds, masters),
        (Check.WEBHOOKS, checks.check_admission, machines),
        (Check.WEBHOOKS, checks.check_webhooks, machines),
        (Check.CERTIFICATES, checks.check_served_certificates, scope.is_upgrade),
        (Check.CERTIFICATES, checks.check_ca_bundles, scope.is_upgrade),
        (Check.BUDGETS, checks.check_budgets, machines),
        (Check.NODES, checks.check_volumes, machines),
        (Check.NODES, checks.check_pods, machines),
        (Check.NODES, checks.check_daemon_sets, machines),
        (Check.NODES, checks.check_taints, machines),
        (Check.POOLS, checks.check_pool_images, workers),
        (Check.POOLS, checks.check_pool_specs, workers),
        (Check.CAPACITY, checks.check_master_stock, masters),
        (Check.CAPACITY, checks.check_pool_stock, workers),
        (Check.CAPACITY, checks.check_quota, machines),
        (Check.PROXY, proxy_mode.check_deprecation, scope.is_upgrade or scope.switches_proxy),
        (Check.PROXY, proxy_mode.check_objects, scope.switches_proxy),
        (Check.PROXY, proxy_mode.check_virtual_servers, scope.switches_proxy),
        (Check.PROXY, proxy_mode.check_images, scope.switches_proxy or has_new_image),
        (Check.PROXY, proxy_mode.check_kernels, scope.switches_proxy),
    ]
    return [(check, rule) for check, rule, applies in table if applies]


def _run_rule(rule: _Rule, reads: Reads) -> list[Finding]:
    """Return the rule's findings, including those from before a failed read."""
    findings = list[Finding]()
    try:
        findings.extend(rule(reads))
    except WdripError as error:
        findings.append(_unknown(str(error)))
    except (ValueError, TypeError, LookupError, AttributeError):
        _log.exception("cannot parse what %s has read", rule.__name__)
        findings.append(_unknown("an object or a response cannot be parsed (see the worker's log)"))
    return findings


def _unknown(reason: str) -> Finding:
    return Finding(f"not checked: {reason}", "plan again later, or check it yourself", Status.UNKNOWN)


def _summarize(results: Iterable[tuple[Check, Finding]]) -> list[PreflightFinding]:
    """Convert the findings for the plan: worst first, without duplicates, and limited in number and size."""
    by_check: dict[Check, list[Finding]] = {}
    worst_first = sorted(dict.fromkeys(results), key=lambda item: list(Status).index(item[1].status))
    for check, finding in worst_first:
        by_check.setdefault(check, []).append(finding)
    converted = [
        PreflightFinding(
            check=check,
            severity=_SEVERITIES[finding.status],
            problem=truncate_bytes(" ".join(finding.text.split()), _MAX_BYTES),
            remedy=truncate_bytes(finding.remedy, _MAX_BYTES),
        )
        for check, findings in by_check.items()
        for finding in _limit(findings)
    ]
    return sorted(converted, key=lambda finding: list(Severity).index(finding.severity))


def _limit(findings: list[Finding]) -> list[Finding]:
    shown, rest = findings[:MAX_PER_CHECK], findings[MAX_PER_CHECK:]
    if not rest:
        return shown
    return [*shown, Finding(f"{len(rest)} more not shown", "fix these, then plan again", rest[0].status)]
