"""When a cluster is backed up, and which backups are retained."""

from datetime import timedelta
from typing import Annotated, Any, Self

from pydantic import (
    AfterValidator,
    BeforeValidator,
    Field,
    Strict,
    StrictInt,
    field_validator,
    model_validator,
)

from wdrip.models.base.cron import Cron, normalize_cron
from wdrip.models.base.files.shapes import Ascii
from wdrip.models.base.parsing import StoredDocument, field_error
from wdrip.models.base.patterns import BUCKET, anchor
from wdrip.models.base.times import duration_to_seconds
from wdrip.models.config import spellings


class BackupTiers(StoredDocument):
    """Backups retained in addition to the newest ones: the last of each hour, day and ISO week, in UTC."""

    hourly: Annotated[StrictInt, Field(ge=0)] = Field(
        0, description="Retain the last backup of each hour, for this many hours."
    )
    daily: Annotated[StrictInt, Field(ge=0)] = Field(
        0, description="Retain the last backup of each day, for this many days."
    )
    weekly: Annotated[StrictInt, Field(ge=0)] = Field(
        0, description="Retain the last backup of each ISO week, for this many weeks."
    )


def with_default_tiers(record: dict[str, Any]) -> dict[str, Any]:
    """Return a stored cluster record of wdrip 0.6.0 or earlier without the tiers that are 0.

    Those versions stored 0 for every tier that the user had not set, so these tiers get today's defaults.
    """
    config = record.get("config")
    policy = config.get("backup") if isinstance(config, dict) else None
    if not (isinstance(config, dict) and isinstance(policy, dict) and isinstance(policy.get("tiers"), dict)):
        return record
    known = BackupTiers.model_fields
    tiers = {name: count for name, count in policy["tiers"].items() if count != 0 or name not in known}
    return {**record, "config": {**config, "backup": {**policy, "tiers": tiers}}}


class CopyTarget(StoredDocument):
    """A second bucket, for a copy of each backup."""

    bucket: str = Field(
        pattern=anchor(BUCKET),
        description="A bucket other than the provider's; created as a private bucket if missing.",
    )
    region: Annotated[str, Ascii(), spellings.OPTIONAL_REGION] = Field(
        "", description="Its region, e.g. `cn-beijing`; by default the provider's."
    )

    _validate_bucket = field_validator("bucket", mode="before")(spellings.validate_bucket)


_Seconds = Annotated[StrictInt, Field(le=366 * 86_400), BeforeValidator(duration_to_seconds)]
"""A duration of at most a year. Backups that are further apart would be useless."""


class BackupPolicy(StoredDocument):
    """How often a cluster is backed up and how long backups are retained."""

    interval_seconds: _Seconds = Field(
        600, alias="intervalSeconds", description="Seconds between two backups, at least 60."
    )
    cron: Annotated[str, AfterValidator(normalize_cron)] | None = Field(
        None, description="Five cron fields in UTC, instead of the interval, e.g. `0 */2 * * *`."
    )
    keep: StrictInt = Field(
        4, description="How many of the newest backups are retained, at least 1; bad ones do not count."
    )
    tiers: BackupTiers = Field(default_factory=BackupTiers)
    max_age_seconds: _Seconds | None = Field(
        None,
        alias="maxAgeSeconds",
        description="Maximum age of the last good backup before wdrip reports `BackupTooOld`; by default "
        "when two backups were missed.",
    )
    drill_every_seconds: _Seconds = Field(
        86_400,
        alias="drillEverySeconds",
        description="Seconds between two restore tests (drills) of the newest backup, at least 60.",
    )
    full_drill_every_seconds: _Seconds | None = Field(
        None,
        alias="fullDrillEverySeconds",
        description="Seconds between two full drills, at least 3600. Each runs a recovery of the newest "
        "backup on a machine that it buys for a few minutes. By default there are none.",
        exclude_if=lambda seconds: seconds is None,
    )
    encrypt: Annotated[bool, Strict()] = Field(
        True,
        description="Encrypt snapshots on the master, with a key that is stored only in the cluster's "
        "encrypted secrets.",
    )
    copy_to: CopyTarget | None = Field(
        None,
        alias="copyTo",
        description="Copy each backup into a second bucket.",
        # Omitted when unset: versions that do not know the key would retain more backups.
        exclude_if=lambda target: target is None,
    )
    continuous: Annotated[bool, Strict()] | None = Field(
        None,
        description="Record etcd's changes between snapshots, for point-in-time recovery. If omitted, "
        "a new cluster has it, and `wdrip apply` leaves it unchanged.",
        exclude_if=lambda continuous: continuous is None,
    )
    recovery_window_seconds: _Seconds | None = Field(
        None,
        alias="recoveryWindowSeconds",
        description="How far back point-in-time recovery reaches, from an hour to 7 days; by default a day.",
        exclude_if=lambda seconds: seconds is None,
    )

    @model_validator(mode="after")
    def _validate(self) -> Self:
        if self.interval_seconds < 60:
            raise field_error("is less than a minute", "write 60 or more", "intervalSeconds")
        if self.cron is not None:
            try:
                Cron(self.cron)
            except ValueError as error:
                raise field_error(
                    str(error), "write e.g. `0 */2 * * *` for every second hour", "cron"
                ) from None
        if self.keep < 1:
            raise field_error("would retain no backup", "write 1 or more", "keep")
        if self.max_age_seconds is not None and self.max_age_seconds < 60:
            raise field_error("is less than a minute", "write 60 or more", "maxAgeSeconds")
        if (
            self.cron is None
            and self.max_age_seconds is not None
            and self.max_age_seconds < self.interval_seconds
        ):
            raise field_error(
                "is shorter than the interval, so every backup would be too old",
                f"write {self.interval_seconds} or more",
                "maxAgeSeconds",
            )
        if self.drill_every_seconds < 60:
            raise field_error("is less than a minute", "write 60 or more", "drillEverySeconds")
        if self.full_drill_every_seconds is not None and self.full_drill_every_seconds < 3600:
            remedy = "write 3600 or more, or leave it out for no full drills"
            raise field_error("is less than an hour", remedy, "fullDrillEverySeconds")
        if self.recovery_window_seconds is not None and not 3600 <= self.recovery_window_seconds <= 604_800:
            remedy = "write 3600 to 604800; `tiers` retains snapshots for longer"
            raise field_error("is not between an hour and 7 days", remedy, "recoveryWindowSeconds")
        return self

    @property
    def recovery_window(self) -> timedelta:
        return timedelta(seconds=self.recovery_window_seconds or 86_400)

    @property
    def is_understood(self) -> bool:
        """True if this version of wdrip knows every setting of the policy."""
        parts = (self, self.tiers, self.copy_to)
        return not any(part.model_extra for part in parts if part is not None)

    @property
    def interval(self) -> timedelta:
        return timedelta(seconds=self.interval_seconds)
