"""The packages that an upgrade passes through, and the versions that it refuses."""

from itertools import permutations

import pytest

from tests.wdrip.planning.change.clusters import (
    PACKAGES,
    V34,
    V35,
    V36,
    V37,
    apply,
    carry_out,
    cluster,
    file,
    kinds,
    package,
    upgrade,
)
from wdrip.errors import InvalidInput
from wdrip.models.change.plan import ChangePlan, ChangeRequest
from wdrip.models.package import PackageEntry
from wdrip.planning.change.plan import plan_request

MASTERS = "BackUp LoadImages WriteConfig RollMasters"
PATCH = f"{MASTERS} FinishControlPlane UpdateAddons RollPools"
MINOR = f"Rehearse {PATCH}"


def way(plan: ChangePlan) -> list[PackageEntry]:
    return [stage.template.software for stage in plan.stages if stage.template and stage.template.software]


def test_one_minor_is_rehearsed_and_then_reaches_masters_addons_and_pools() -> None:
    plan = upgrade(cluster(), "1.37.3")
    assert kinds(plan) == MINOR
    assert plan.summary == "Kubernetes 1.36.8 to 1.37.3"
    assert [(row.field, row.desired) for row in plan.differences] == [
        ("kubernetes.version", "1.37.3"),
        ("etcd.version", "3.7.4"),
    ]
    after = carry_out(cluster(), plan)
    assert (after.software, after.worker_software) == (V37, None)


def test_the_etcd_that_comes_with_an_upgrade_counts_as_requested_also_after_the_next_change() -> None:
    after = carry_out(cluster(), upgrade(cluster(), "1.37.3"))
    later = carry_out(after, apply(after, {"kubernetes.version": "1.37.3", "sans": ["k8s.example"]}))
    assert after.asked == later.asked
    assert (later.asked.kubernetes, later.asked.etcd) == ("1.37.3", "v3.7.4")


def test_a_patch_is_not_rehearsed_nor_is_a_minor_on_request() -> None:
    assert kinds(upgrade(cluster(), "1.36.9", package("1.36.9", "3.6.17"))) == PATCH
    assert kinds(upgrade(cluster(), "1.37.3", rehearse=False)) == PATCH


def test_upgrade_is_apply_of_that_one_field_and_the_edited_file_stays_valid() -> None:
    edits = {"kubernetes.version": "1.37.3"}
    plan = apply(cluster(), edits)
    assert plan == upgrade(cluster(), "1.37.3")
    after = carry_out(cluster(), plan)
    assert apply(after, edits).is_empty
    assert apply(after, {**edits, "etcd.version": "v3.7.4"}).is_empty
    assert upgrade(after, "v1.37.3").is_empty


def test_several_minors_go_one_by_one_through_the_newest_patches_in_any_order_of_the_index() -> None:
    for packages in permutations((package("1.35.1", "3.6.17"), V35, V36, V37)):
        plan = upgrade(cluster(V34), "1.37", *packages)
        assert way(plan) == [V35, V36, V37]
    assert kinds(plan) == " ".join([MINOR] * 3)
    written = [stage.template for stage in plan.stages if stage.kind == "WriteConfig"]
    assert [(one.config.kubernetes.version, one.worker_software) for one in written] == [
        ("1.35.4", V34),
        ("1.36.8", V35),
        ("1.37.3", V36),
    ]


@pytest.mark.parametrize(("etcd", "first"), [("3.5.31", f"Rehearse {MASTERS}"), ("3.6.8", MASTERS)])
def test_etcd_takes_its_own_step_before_a_minor_that_could_not_join_it(etcd: str, first: str) -> None:
    old = package("1.36.8", etcd)
    plan = upgrade(cluster(old), "1.37.3")
    assert way(plan) == [V36, V37]
    assert kinds(plan) == f"{first} UpdateAddons {MINOR}"
    assert {stage.template.worker_software.key for stage in plan.stages if stage.kind == "WriteConfig"} == {
        old.key
    }


def test_an_etcd_that_may_list_removed_members_is_patched_before_it_leaves_its_minor() -> None:
    patched = package("1.36.3", "3.5.31")
    assert way(upgrade(cluster(package("1.36.1", "3.5.21")), "1.37.3", *PACKAGES, patched)) == [
        patched,
        V36,
        V37,
    ]


def test_etcd_alone_is_raised_by_its_field() -> None:
    plan = apply(cluster(package("1.36.8", "3.6.8")), {"etcd.version": "v3.6.17"})
    assert (way(plan), plan.summary) == ([V36], "Change etcd.version")


def test_the_version_that_a_create_did_not_get_can_be_asked_for_again() -> None:
    record, wanted = cluster(edits={"kubernetes.version": "1.36.9"}), package("1.36.9", "3.6.17")
    assert way(upgrade(record, "1.36.9", wanted)) == [wanted]


def test_an_early_record_names_its_package_before_it_gets_another() -> None:
    record = cluster().model_copy(update={"software": None})
    plan = apply(record, {"kubernetes.version": "1.37.3"}, find_software=lambda: V36)
    assert way(plan) == [V36, V37]


@pytest.mark.parametrize(
    ("running", "version", "packages", "named"),
    [
        (V36, "1.35.4", PACKAGES, "1.35.4 is a downgrade from 1.36.8; write 1.36.8$"),
        (V36, "1.36.1", PACKAGES, "downgrade"),
        (V36, "1.99.0", PACKAGES, "does not know Kubernetes 1.99.0"),
        (V36, "2.0", PACKAGES, "does not know Kubernetes 2.0"),
        (V36, "latest", PACKAGES, "'latest' is not a version"),
        (
            V36,
            "1.37",
            [V36],
            "no package of Kubernetes 1.37; run `wdrip build --kubernetes 1.37.3 --upload`",
        ),
        (V36, "1.37.9-aliyun.1", PACKAGES, "run `wdrip build --kubernetes 1.37.9 --upload`$"),
        (V36, "1.３７.3", PACKAGES, "is not a version"),
        (V36, "1.37.9", PACKAGES, "only of 1.37.3; run `wdrip build --kubernetes 1.37.9 --upload`$"),
        (
            V34,
            "1.37.3",
            [V35],
            "of Kubernetes 1.36 and 1.37.3, .* 1.36.8 --upload` and .* 1.37.3 --upload`",
        ),
        (package("1.20.2", "3.4.23"), "1.37.3", PACKAGES, "start from 1.33, .*`wdrip restore NEW -f c1 "),
        (package("1.36.8", "3.6.8"), "1.37.3", [V37], "upgraded to 3.6.11 .*--kubernetes 1.36.8 --upload`"),
        (package("1.36.8", "3.5.31"), "1.37.3", [V37], "upgraded to 3.6.11 .*--kubernetes 1.36.8 --upload`"),
        (package("1.36.8", "3.5.21"), "1.37.3", PACKAGES, "upgraded to 3.5.26 .*`wdrip restore NEW"),
        (package("1.33.4", "3.4.23"), "1.34", PACKAGES, "upgraded to 3.5.26 .*`wdrip restore NEW"),
        (package("1.35.4", "3.7.0"), "1.36.8", PACKAGES, "cannot read data from 3.7.0"),
    ],
)
def test_a_version_is_refused_with_a_remedy(
    running: PackageEntry, version: str, packages: list[PackageEntry], named: str
) -> None:
    with pytest.raises(InvalidInput, match=named):
        upgrade(cluster(running), version, *packages)


@pytest.mark.parametrize(
    ("edits", "named"),
    [
        ({"etcd.version": "v3.5.31"}, "etcd.version: 3.5.31 is a downgrade"),
        (
            {"etcd.version": "v3.7.4"},
            "etcd.version: 3.7.4 was requested, and the package of 1.36.8 has 3.6.17",
        ),
        ({"runtime.version": "2.5.0"}, "runtime.version: 2.5.0 was requested"),
        ({"runtime.name": "docker"}, "runtime.name: no package has docker"),
        ({"kubernetes.version": "1.37.3", "etcd.version": "v3.8.0"}, "write 3.7.4"),
    ],
)
def test_a_companion_that_no_package_has_is_refused(edits: dict[str, str], named: str) -> None:
    with pytest.raises(InvalidInput, match=named):
        apply(cluster(), edits)


def test_the_version_policy_decides_on_another_patch_of_etcd() -> None:
    request = ChangeRequest(config=file({"kubernetes.version": "1.37.3", "etcd.version": "v3.7.0"}))
    assert way(plan_request(cluster(), request, PACKAGES, "nearest")) == [V37]
    with pytest.raises(InvalidInput, match=r"write 3\.7\.4"):
        plan_request(cluster(), request, PACKAGES, "exact")


def test_the_plan_says_that_a_second_upgrade_ends_the_first_ones_rollback() -> None:
    first = upgrade(cluster(V35), "1.36")
    assert first.notes == []
    assert (
        "no longer roll back to Kubernetes 1.35.4" in upgrade(carry_out(cluster(V35), first), "1.37").notes[0]
    )
