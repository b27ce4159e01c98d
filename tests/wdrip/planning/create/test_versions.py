"""Which package provides the requested versions, and the message when another or none does."""

from itertools import permutations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.world.examples import CONFIG
from wdrip.errors import InvalidInput
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.package import PackageEntry, PackageVersions
from wdrip.package import OLDEST_VERSION
from wdrip.package.versions import COMPANIONS
from wdrip.planning.create.versions import BUILT_MINORS, choose_package


def package(kubernetes: str, etcd: str = "3.4.23", containerd: str = "1.6.20", **more: str) -> PackageEntry:
    return PackageEntry.model_validate(
        {
            "name": f"kubernetes-v{kubernetes}-{etcd}-{more.get('origin', 'source')}",
            "key": "wdrip/packages/x.tar.gz",
            "size": 1,
            "sha256": "0" * 64,
            "architecture": "amd64",
            "origin": "source",
            "versions": PackageVersions(
                kubernetes=kubernetes,
                etcd=etcd,
                containerd=containerd,
                runc="1.1.5",
                cni="1.1.1",
                coredns="1.7.0",
            ),
            **more,
        }
    )


def config(
    kubernetes: str, etcd: str = "v3.4.3", runtime: str = "docker", version: str = "19.03.5"
) -> ClusterConfig:
    text = CONFIG.format(name="c1", region="cn-hangzhou")
    text = text.replace("1.20.4-aliyun.1", kubernetes).replace("v3.4.3", etcd)
    return ClusterConfig.from_yaml(
        text.replace("name: docker", f"name: {runtime}").replace("19.03.5", version)
    )


def test_nearest_package_is_chosen_and_differences_are_noted() -> None:
    choice = choose_package(config("1.20.4-aliyun.1"), [package("1.20.2"), package("1.21.4")], "nearest")
    assert choice.package.versions.kubernetes == "1.20.2"
    assert choice.asked.model_dump() == {
        "kubernetes": "1.20.4-aliyun.1",
        "etcd": "v3.4.3",
        "runtime": "docker 19.03.5",
    }
    assert choice.actual.model_dump() == {
        "kubernetes": "v1.20.2",
        "etcd": "v3.4.23",
        "runtime": "containerd 1.6.20",
    }
    name = choice.package.name
    assert choice.notes == [
        f"Kubernetes: 1.20.4-aliyun.1 was requested, v1.20.2 runs (package {name})",
        f"etcd: v3.4.3 was requested, v3.4.23 runs (package {name})",
        f"container runtime: docker 19.03.5 was requested, containerd 1.6.20 runs (package {name})",
    ]


@pytest.mark.parametrize("policy", ["exact", "nearest"])
def test_exact_match_is_chosen_if_available(policy: str) -> None:
    asked = config("v1.20.2", "3.4.23", "containerd", "1.6.20")
    packages = [package("1.20.1"), package("1.20.2"), package("1.20.3")]
    choice = choose_package(asked, packages, policy)  # type: ignore[arg-type]
    assert choice.package is packages[1]
    assert choice.notes == []


@pytest.mark.parametrize(
    ("there", "chosen"),
    [
        (["1.20.2"], "1.20.2"),
        (["1.20.2", "1.20.9"], "1.20.9"),
        (["1.20.2", "1.20.6"], "1.20.6"),
        (["1.20.0", "1.20.5"], "1.20.5"),
        (["1.20.4", "1.20.5"], "1.20.4"),
        (["1.20.4", "1.20.4-aliyun.1"], "1.20.4-aliyun.1"),
        (["1.19.4", "1.20.15", "1.21.4"], "1.20.15"),
    ],
)
def test_older_patch_replaces_1_20_4_only_if_there_is_no_newer_one(there: list[str], chosen: str) -> None:
    for order in permutations(there):
        choice = choose_package(config("1.20.4-aliyun.1"), [package(item) for item in order], "nearest")
        assert choice.package.versions.kubernetes == chosen


def test_among_equals_the_asked_etcd_wins_then_the_official_build() -> None:
    official = package("1.20.4", origin="official")
    right_etcd = package("1.20.4", etcd="3.4.3")
    packages = [package("1.20.4"), official, right_etcd]
    assert choose_package(config("1.20.4"), packages, "nearest").package is right_etcd
    assert choose_package(config("1.20.4"), packages[:2], "nearest").package is official


@pytest.mark.parametrize(
    ("asked", "line"),
    [
        (
            config("1.20.4-aliyun.1"),
            "kubernetes.version: no package has Kubernetes 1.20.4-aliyun.1; available: 1.19.9 (etcd 3.4.23, "
            "containerd 1.6.20); 1.20.2 (etcd 3.4.23, containerd 1.6.20); request one of these, or set "
            "`versionPolicy: nearest` for the provider",
        ),
        (
            config("1.20.2"),
            "etcd.version: no package of this Kubernetes version has etcd v3.4.3; available: 1.19.9",
        ),
        (config("1.20.2", "3.4.23"), "runtime.name: no package has docker; available: 1.19.9"),
        (
            config("1.20.2", "3.4.23", "containerd", "1.7.0"),
            "runtime.version: no package of this Kubernetes version has containerd 1.7.0; available: 1.19.9",
        ),
    ],
)
def test_exact_policy_rejects_others_and_lists_the_available_packages(
    asked: ClusterConfig, line: str
) -> None:
    with pytest.raises(InvalidInput) as refused:
        choose_package(asked, [package("1.20.2"), package("1.19.9")], "exact")
    assert str(refused.value).startswith(line)


@pytest.mark.parametrize(("asked", "build"), [("1.36.8", "1.36.8"), ("1.20.4-aliyun.1", OLDEST_VERSION)])
def test_another_minor_version_is_never_nearest(asked: str, build: str) -> None:
    minor = asked[:4]
    with pytest.raises(InvalidInput) as refused:
        choose_package(config(asked), [package("1.21.14")], "nearest")
    assert f"no package has Kubernetes {minor}; available: 1.21.14 (" in str(refused.value)
    assert f"`wdrip build --kubernetes {build} --upload`" in refused.value.remedy


@pytest.mark.parametrize("packages", [[], [package("1.21.14")]])
def test_unbuildable_version_is_rejected_with_the_buildable_ones(
    packages: list[PackageEntry],
) -> None:
    with pytest.raises(InvalidInput) as refused:
        choose_package(config("1.28.3"), packages, "nearest")
    assert "`wdrip build --kubernetes VERSION --upload`" in refused.value.remedy
    assert refused.value.remedy.endswith("1.20, 1.34, 1.35, 1.36, 1.37")
    assert tuple(COMPANIONS) == BUILT_MINORS


def test_other_etcd_minor_version_is_rejected_with_the_packages() -> None:
    with pytest.raises(InvalidInput) as refused:
        choose_package(config("1.37.3", "v3.6.17"), [package("1.37.3", "3.7.4")], "nearest")
    assert refused.value.field == "etcd.version"
    assert "v3.6.17" in refused.value.problem
    assert "v3.7.4" in refused.value.remedy
    assert choose_package(config("1.37.3", "v3.7.0"), [package("1.37.3", "3.7.4")], "nearest").notes


def test_packages_of_another_architecture_do_not_count() -> None:
    with pytest.raises(InvalidInput) as refused:
        choose_package(config("1.20.2"), [package("1.20.2", architecture="arm64")], "nearest")
    assert refused.value.field == "kubernetes.version"
    assert "no packages" in refused.value.problem
    assert "`wdrip build --kubernetes 1.20.2 --upload`" in refused.value.remedy


@given(patches=st.lists(st.integers(0, 30), min_size=1, unique=True), asked=st.integers(0, 30))
def test_the_next_patch_release_is_chosen_and_never_an_older_one(patches: list[int], asked: int) -> None:
    wanted, packages = config(f"1.37.{asked}"), [package(f"1.37.{patch}") for patch in patches]
    if newer := [patch for patch in patches if patch >= asked]:
        assert choose_package(wanted, packages, "nearest").package.versions.kubernetes == f"1.37.{min(newer)}"
    else:
        with pytest.raises(InvalidInput, match=f"--kubernetes 1.37.{asked} --upload"):
            choose_package(wanted, packages, "nearest")


@pytest.mark.parametrize(
    ("asked", "there"), [("1.37.3", "1.37.0"), ("1.20.15", "1.20.2"), ("1.20.4", "1.20.1")]
)
def test_older_patch_release_is_rejected(asked: str, there: str) -> None:
    with pytest.raises(InvalidInput, match=f"{asked} or a newer patch release; available: {there}"):
        choose_package(config(asked), [package(there)], "nearest")
