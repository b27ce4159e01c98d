"""The flags that wdrip lists for a host that cannot run the components."""

import pytest

from wdrip.package.components import CONTROL_PLANE
from wdrip.package.flags import listed_flags
from wdrip.package.versions import COMPANIONS


@pytest.mark.parametrize("minor", COMPANIONS)
def test_flags_are_listed_for_every_supported_version(minor: str) -> None:
    flags = listed_flags(f"{minor}.1")
    assert all("feature-gates" in flags[name] for name in CONTROL_PLANE), "add this version to flags.yaml"
