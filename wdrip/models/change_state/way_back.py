"""What a cluster stores about its last upgrade, so that it can be rolled back."""

from datetime import datetime, timedelta

from wdrip.models.base.stored import Stored
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.package import PackageEntry

ROLLBACK_WINDOW = timedelta(days=7)
"""How long a rollback stays possible after an upgrade has ended."""


class Release(Stored):
    """A package, and the configuration with which the masters run it."""

    software: PackageEntry
    config: ClusterConfig


class WayBack(Stored):
    """The releases before and after the last upgrade. The latest backups of `old` are kept for a rollback."""

    old: Release
    new: Release
    until: datetime | None = None
    """The end of the rollback window; None until the upgrade has ended."""

    def is_open(self, now: datetime) -> bool:
        """True until the rollback window has ended."""
        return self.until is None or now < self.until
