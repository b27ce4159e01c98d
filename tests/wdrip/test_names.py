"""Every name that a user may choose gives names that the cloud accepts."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from wdrip import names
from wdrip.models.base import patterns

HOST_NAME = re.compile(r"(?=.{2,63}$)[A-Za-z0-9]+([.-][A-Za-z0-9]+)*")
"""RunInstances, HostName: no two hyphens or periods in a row, none at an end."""

POOL_NAME = r"[a-z0-9]([a-z0-9-]{0,30}[a-z0-9])?(\.[a-z0-9]([a-z0-9-]{0,20}[a-z0-9])?)?"


@given(
    st.from_regex(patterns.CLUSTER_NAME, fullmatch=True),
    st.one_of(st.just(names.ROLE_MASTER), st.from_regex(POOL_NAME, fullmatch=True)),
    st.one_of(st.just("1"), st.from_regex(r"[0-9a-f]{40}", fullmatch=True)),
)
def test_every_accepted_name_gives_a_legal_host_name(cluster: str, part: str, token: str) -> None:
    name = names.machine_name(cluster, part, token)
    assert HOST_NAME.fullmatch(name)
    assert name.endswith(token[:8])


@pytest.mark.parametrize(
    ("cluster", "part", "name"),
    [
        ("c1", "nodepool-01", "c1-nodepool-01-0a1b2c3d"),
        ("a--b", "x", "a-b-x-0a1b2c3d"),
        ("c" * 41, "default", f"{'c' * 41}-default-0a1b2c3d"),
        ("c" * 54, "master", f"{'c' * 47}-master-0a1b2c3d"),
    ],
)
def test_name_changes_only_where_it_must(cluster: str, part: str, name: str) -> None:
    assert names.machine_name(cluster, part, "0a1b2c3d4e5f") == name
