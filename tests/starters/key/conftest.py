"""A bucket of the test's own in the local cloud's OSS, and a configuration that names it."""

from pathlib import Path

import pytest

from tests.localcloud.running import RunningCloud
from tests.starters.conftest import Backend
from tests.starters.key.team import Team


@pytest.fixture
def team(backend: Backend, cloud: RunningCloud, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Team:
    team = Team.new(tmp_path / "home", cloud, backend.address)
    for variable in ("WDRIP_CONTEXT", "WDRIP_GENERATE_KEY", "TEMPORAL_ADDRESS", "TEMPORAL_NAMESPACE"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setenv("WDRIP_CONFIG", str(team.config))
    return team
