"""What a cluster remembers of its last upgrade, so that it can return to the version before."""

from datetime import datetime, timedelta

from wdrip.models.base.stored import Stored
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.package import PackageEntry

ROLLBACK_WINDOW = timedelta(days=7)
"""How long after the end of an upgrade the way back stays open."""


class Release(Stored):
    """A package, and the configuration with which the masters run it."""

    software: PackageEntry
    config: ClusterConfig


class WayBack(Stored):
    """The last change of the masters' package. Retention spares the latest backups of `old`."""

    old: Release
    new: Release
    until: datetime | None = None
    """None until the upgrade has ended."""

    def is_open(self, now: datetime) -> bool:
        return self.until is None or now < self.until
