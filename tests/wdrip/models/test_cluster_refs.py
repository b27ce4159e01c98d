"""Checks that a request or a response refers to the intended cluster."""

import itertools

import pytest

from wdrip.models.cluster.reference import (
    ClusterContext,
    ClusterRef,
    find_mismatch,
    find_missing_field,
    is_other_cluster,
    is_other_context,
)

MANAGED = ClusterRef(uid="u1", provider="alibaba.prod", region="cn-hangzhou", bucket="prod")
FIELDS = ("uid", "provider", "region", "bucket")


def test_region_and_bucket_are_optional() -> None:
    for region, bucket in itertools.product((MANAGED.region, ""), (MANAGED.bucket, "")):
        request = ClusterRef(uid="u1", provider="alibaba.prod", region=region, bucket=bucket)
        assert find_missing_field("k8s", request) is None
        assert find_mismatch("k8s", request, MANAGED) is None


@pytest.mark.parametrize("field", FIELDS[:2])
def test_uid_and_provider_are_required_and_the_error_says_where_to_find_them(field: str) -> None:
    error = find_missing_field("k8s", MANAGED.model_copy(update={field: ""}))
    assert error is not None
    assert error.field == field
    assert "`wdrip get -n k8s -o json`" in error.remedy
    assert "the query `record`" in error.remedy


@pytest.mark.parametrize("field", FIELDS)
def test_mismatch_names_the_field_and_the_managed_cluster(field: str) -> None:
    error = find_mismatch("k8s", MANAGED.model_copy(update={field: "another"}), MANAGED)
    assert error is not None
    assert error.field == field
    assert error.problem.startswith("another ")
    assert error.problem.endswith("provider alibaba.prod, region cn-hangzhou, bucket prod, uid u1")
    assert "the query `record`" in error.remedy


@pytest.mark.parametrize("field", FIELDS[2:])
def test_field_that_an_older_workflow_lacks_is_not_compared(field: str) -> None:
    assert find_mismatch("k8s", MANAGED, MANAGED.model_copy(update={field: ""})) is None


@pytest.mark.parametrize("field", FIELDS[1:])
def test_uid_decides_and_context_is_compared_only_without_a_uid(field: str) -> None:
    elsewhere = MANAGED.model_copy(update={field: "another"})
    assert not is_other_cluster(MANAGED, elsewhere)
    assert is_other_cluster(MANAGED.model_copy(update={"uid": ""}), elsewhere)
    assert is_other_cluster(MANAGED, elsewhere.model_copy(update={"uid": "u2"}))
    assert is_other_context(MANAGED, elsewhere)


def test_empty_reference_is_not_another_cluster() -> None:
    assert not is_other_cluster(MANAGED, ClusterRef())
    assert not is_other_context(ClusterContext(), MANAGED)
