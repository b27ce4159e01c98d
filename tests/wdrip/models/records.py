"""A sample cluster record."""

from datetime import UTC, datetime

from tests.world.examples import example_config
from wdrip.models.cluster.record import ClusterRecord, Phase, Versions

NOW = datetime(2026, 1, 2, tzinfo=UTC)


def record(notes: list[str]) -> ClusterRecord:
    versions = Versions(kubernetes="1.20.2", etcd="3.4.23", runtime="containerd 1.6.20")
    return ClusterRecord(
        name="c1",
        uid="u1",
        provider="alibaba.test",
        region="cn-hangzhou",
        phase=Phase.RUNNING,
        config=example_config("c1"),
        asked=versions,
        created=NOW,
        updated=NOW,
        notes=notes,
    )
