"""The public surface may only grow: see docs/compatibility.md."""

from tests.contract.releases import recorded_surface
from tests.contract.surface import Surface


def test_every_recorded_line_still_holds():
    recorded = recorded_surface()
    assert recorded
    missing = sorted(recorded - Surface(recorded).describe())
    assert not missing, "Removed or changed since a release:\n" + "\n".join(missing)
