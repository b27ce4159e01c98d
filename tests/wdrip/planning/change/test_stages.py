"""The order of a change's stages, its phases, and what follows a stopped change."""

from typing import Any

import pytest

from tests.wdrip.planning.change.clusters import V36, apply, carry_out, cluster, kinds, package, upgrade
from wdrip.errors import InvalidInput
from wdrip.models.change.plan import ChangePlan, ChangeRequest, PlannedPool
from wdrip.models.change_state.change import StageKind
from wdrip.models.change_state.findings import PreflightCheck, PreflightFinding, Severity
from wdrip.models.config.optional_addon import METRICS_SERVER, NETWORK_POLICY
from wdrip.planning.change.encryption_and_issuer import MAX_FORMER_ISSUERS, token_issuer
from wdrip.planning.change.plan import require_well_formed, with_findings, with_plan_digest

ARGUMENTS, ENCRYPT = "kubernetes.apiServer.extraArgs", {"kubernetes.encryptSecrets": True}
DEFAULT, NEW = "https://kubernetes.default.svc.cluster.domain", "https://issuer.example"
ISSUER = {ARGUMENTS: {"service-account-issuer": NEW}}


def phases(plan: ChangePlan) -> list[Any]:
    return [stage.template for stage in plan.stages if stage.kind is StageKind.WRITE_CONFIG]


def test_all_masters_read_encrypted_secrets_before_any_writes_one() -> None:
    plan = apply(cluster(), ENCRYPT)
    assert kinds(plan) == "BackUp WriteConfig RollMasters WriteConfig RollMasters RewriteSecrets"
    states = [(one.transition.reads_encrypted, one.config.kubernetes.encrypt_secrets) for one in phases(plan)]
    assert states == [(True, None), (False, True)]


def test_all_masters_accept_an_issuer_before_any_signs_as_it_and_the_old_one_stays_valid() -> None:
    states = [
        (token_issuer(one.config), one.transition.accepted_issuers)
        for one in phases(apply(cluster(), ISSUER))
    ]
    assert states == [(DEFAULT, [NEW]), (NEW, [DEFAULT])]


def test_only_the_latest_former_issuers_stay_accepted() -> None:
    record = cluster()
    for number in range(7):
        record = carry_out(record, apply(record, {ARGUMENTS: {"service-account-issuer": f"{NEW}/{number}"}}))
    assert record.transition.accepted_issuers == [f"{NEW}/{5 - age}" for age in range(MAX_FORMER_ISSUERS)]


def test_encrypting_leaves_former_issuers_accepted() -> None:
    record = carry_out(cluster(), apply(cluster(), ISSUER))
    assert [one.transition.accepted_issuers for one in phases(apply(record, ISSUER | ENCRYPT))] == [
        [DEFAULT]
    ] * 2


@pytest.mark.parametrize(
    ("stored", "edits", "named"),
    [
        (ENCRYPT, {"kubernetes.encryptSecrets": False}, "cannot be turned off"),
        ({}, {**ENCRYPT, "kubernetes.version": "1.37.3"}, "encryptSecrets: cannot change together"),
        ({}, {**ISSUER, "kubernetes.version": "1.37.3"}, "issuer: cannot change together"),
        ({}, {ARGUMENTS: {"api-audiences": "vault"}}, f"leave {DEFAULT} in the list"),
        ({ARGUMENTS: {"api-audiences": "vault"}}, {}, "leave vault in the list"),
    ],
)
def test_what_masters_could_not_agree_on_is_refused(stored: Any, edits: Any, named: str) -> None:
    with pytest.raises(InvalidInput, match=named):
        apply(cluster(edits=stored), edits)


@pytest.mark.parametrize(("old", "new"), [("1.20.2", "1.33.8"), ("1.34.3", "1.34.4"), ("1.35.0", "1.35.1")])
def test_a_kubeadm_that_would_sort_the_issuers_gets_no_second_one(old: str, new: str) -> None:
    def change_issuer(version: str) -> ChangePlan:
        return apply(cluster(package(version, "3.6.17")), {**ISSUER, "kubernetes.version": version})

    with pytest.raises(InvalidInput, match=f"only from Kubernetes {new}"):
        change_issuer(old)
    assert len(phases(change_issuer(new))) == 2


def test_arguments_and_a_version_replace_the_masters_once_and_nothing_precedes_the_rehearsal() -> None:
    record = cluster(edits={ARGUMENTS: {"feature-gates": "SidecarContainers=true"}})
    plan = apply(record, {"kubernetes.version": "1.37.3", "iaas.zones": ["cn-hangzhou-j"]})
    assert kinds(plan).startswith("Rehearse UpdateStack BackUp LoadImages WriteConfig RollMasters Finish")
    assert [one.config.kubernetes.api_server.extra_args for one in phases(plan)] == [{}]
    assert plan.stages[1].template.config.kubernetes == record.config.kubernetes


def test_an_addon_that_stays_on_remains_on_its_package() -> None:
    both = {"addons.metricsServer": True, "addons.networkPolicy": True}
    earlier = "metrics-server-v0.8.0-linux-amd64"
    record = cluster(edits=both).model_copy(update={"addon_packages": [earlier, NETWORK_POLICY.package]})
    plan = apply(record, both | {"addons.networkPolicy": False})
    assert [stage.title for stage in plan.stages] == ["Remove network-policy"]
    assert carry_out(record, plan).addon_packages == [earlier]
    assert carry_out(cluster(), apply(cluster(), both)).addon_packages == [METRICS_SERVER.package]


@pytest.mark.parametrize("stage", [StageKind.FINISH_CONTROL_PLANE, StageKind.UPDATE_ADDONS])
def test_the_same_command_completes_an_upgrade_that_stopped_after_the_masters(stage: StageKind) -> None:
    stopped = carry_out(cluster(), upgrade(cluster(), "1.37.3"), stop_at=stage)
    assert stopped.worker_software == V36
    plan = upgrade(stopped, "1.37.3")
    assert kinds(plan) == "FinishControlPlane UpdateAddons RollPools"
    assert plan.summary == "Kubernetes 1.36.8 to 1.37.3 on the worker nodes"
    assert carry_out(stopped, plan).worker_software is None


def test_an_upgrade_that_stopped_at_its_rehearsal_leaves_nothing_to_complete() -> None:
    assert apply(carry_out(cluster(), upgrade(cluster(), "1.37.3"), stop_at=StageKind.REHEARSE)).is_empty


@pytest.mark.parametrize(
    ("edits", "pending"),
    [(ENCRYPT, StageKind.REWRITE_SECRETS), ({"iaas.disk.size": "80G"}, StageKind.ROLL_POOLS)],
)
@pytest.mark.parametrize("earlier", [0, 1])
def test_what_follows_the_masters_of_a_stopped_change_is_done_by_the_next(
    edits: Any, pending: StageKind, earlier: int
) -> None:
    stopped = carry_out(cluster(), apply(cluster(), edits), stop_at=pending)
    stopped.change.index -= earlier
    assert kinds(apply(stopped, edits)) == pending


@pytest.mark.parametrize(
    ("edits", "pending"),
    [(ENCRYPT, StageKind.REWRITE_SECRETS), ({"iaas.disk.size": "80G"}, StageKind.ROLL_POOLS)],
)
def test_work_stays_pending_if_an_upgrade_follows_and_stops_too(edits: Any, pending: StageKind) -> None:
    stopped = carry_out(cluster(), apply(cluster(), edits), stop_at=pending)
    stopped = carry_out(stopped, upgrade(stopped, "1.37.3"), stop_at=StageKind.REHEARSE)
    assert kinds(apply(stopped, edits)) == pending


def test_a_secret_that_cannot_be_rewritten_holds_back_nothing_of_later_changes() -> None:
    stopped = carry_out(cluster(), apply(cluster(), ENCRYPT), stop_at=StageKind.REWRITE_SECRETS)
    edits = ENCRYPT | {"iaas.disk.size": "80G", "addons.metricsServer": True}
    stopped = carry_out(stopped, apply(stopped, edits), stop_at=StageKind.REWRITE_SECRETS)
    assert kinds(apply(stopped, edits)) == "RewriteSecrets"


def test_masters_that_a_stopped_change_has_left_are_replaced_by_the_next() -> None:
    plan = apply(cluster(), has_outdated_masters=True)
    assert (plan.summary, kinds(plan)) == ("Complete the last change", "BackUp WriteConfig RollMasters")


def test_the_plan_digest_follows_the_record_and_the_plan_but_not_the_leader_or_a_pools_size() -> None:
    record = cluster()

    def digest(record: Any = record, masters: str = "ab", size: int = 1, surge: str = "1") -> str:
        pool = PlannedPool(name="blue", machines=size, max_surge=surge, max_unavailable="0")
        plan = upgrade(record, "1.37.3").model_copy(update={"masters": list(masters), "pools": [pool]})
        return with_plan_digest(plan, record).premises

    assert digest(masters="ba", size=2) == digest()
    others = (
        digest(masters="ac"),
        digest(surge="2"),
        digest(cluster(edits={"backup.keep": 9})),
        digest(record.model_copy(update={"uid": "uid-2"})),
    )
    assert digest() not in others
    plan = with_plan_digest(upgrade(record, "1.37.3"), record)
    assert plan.find_refusal(ChangeRequest(premises=plan.premises)) is None
    assert plan.find_refusal(ChangeRequest(premises="other")).field == "premises"


def test_a_finding_blocks_unless_its_own_check_is_ignored() -> None:
    found = [PreflightFinding(check=PreflightCheck.BUDGETS, severity=Severity.ERROR, problem="p", remedy="r")]
    plan, request = upgrade(cluster(), "1.37.3"), ChangeRequest()
    assert str(with_findings(plan, found, ["skew"]).find_refusal(request)) == "preflight check budgets: p; r"
    assert with_findings(plan, found, ["budgets"]).find_refusal(request) is None


@pytest.mark.parametrize(
    "fields", [{}, {"kubernetes": "1.37.3", "back": True}, {"back": True, "ignored_checks": ["budget"]}]
)
def test_a_malformed_request_is_refused(fields: dict[str, Any]) -> None:
    with pytest.raises(InvalidInput):
        require_well_formed(ChangeRequest(**fields))
