"""A scripted cluster that can be backed up."""

from pathlib import Path

import pytest

from tests.activities.backup.harness import Harness, backed_up_cloud, running
from tests.activities.conftest import Run
from tests.activities.scripted import ScriptedCloud
from wdrip.models.cluster.record import ClusterRecord


@pytest.fixture
def cloud(tmp_path: Path) -> ScriptedCloud:
    return backed_up_cloud(tmp_path)


@pytest.fixture
def record(cloud: ScriptedCloud, record: ClusterRecord) -> ClusterRecord:
    return running(cloud, record)


@pytest.fixture
def harness(cloud: ScriptedCloud, run: Run, record: ClusterRecord) -> Harness:
    return Harness(cloud, run, record)
