"""Whether a request or an answer is about the cluster that is meant."""

import itertools

import pytest

from wdrip.models.cluster.identity import is_another, mismatch, misplaced, rejection
from wdrip.models.cluster.reference import ClusterRef, Place

KEPT = ClusterRef(uid="u1", provider="alibaba.prod", region="cn-hangzhou", bucket="prod")
FIELDS = ("uid", "provider", "region", "bucket")


def test_what_names_the_cluster_passes() -> None:
    for known in itertools.product((True, False), repeat=2):
        place = {field: getattr(KEPT, field) for field, said in zip(FIELDS[2:], known, strict=True) if said}
        assert rejection("k8s", ClusterRef(uid="u1", provider="alibaba.prod", **place), KEPT) is None


@pytest.mark.parametrize("field", FIELDS[:2])
def test_uid_and_provider_are_required_and_the_way_to_read_them_is_named(field: str) -> None:
    found = rejection("k8s", KEPT.model_copy(update={field: ""}), KEPT)
    assert found is not None
    assert (found.field, found.problem) == (
        field,
        "is missing, and the name k8s alone does not say which cluster is meant",
    )
    assert "`wdrip get -n k8s -o json`" in found.remedy
    assert "ask the workflow k8s with the query `record`" in found.remedy


@pytest.mark.parametrize("field", FIELDS)
def test_each_difference_is_refused_by_its_field(field: str) -> None:
    found = rejection("k8s", KEPT.model_copy(update={field: "another"}), KEPT)
    assert found is not None
    assert (found.field, found.problem) == (
        field,
        "another is not that of the cluster k8s that is kept here, which has "
        "provider alibaba.prod, region cn-hangzhou, bucket prod, uid u1",
    )
    assert "the query `record`" in found.remedy


@pytest.mark.parametrize("field", FIELDS[2:])
def test_what_a_workflow_of_before_does_not_know_is_not_compared(field: str) -> None:
    assert mismatch("k8s", KEPT, KEPT.model_copy(update={field: ""})) is None


@pytest.mark.parametrize("field", FIELDS[1:])
def test_an_answer_is_known_by_its_uid_and_by_its_place_only_without(field: str) -> None:
    elsewhere = KEPT.model_copy(update={field: "another"})
    assert not is_another(KEPT, elsewhere)
    assert is_another(KEPT.model_copy(update={"uid": ""}), elsewhere)
    assert is_another(KEPT, elsewhere.model_copy(update={"uid": "u2"}))
    assert misplaced(KEPT, elsewhere)


def test_an_answer_that_says_nothing_is_not_another_clusters() -> None:
    assert not is_another(KEPT, ClusterRef())
    assert not misplaced(Place(), KEPT)
