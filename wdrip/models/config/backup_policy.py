"""When a cluster is backed up, and which backups are retained."""

from datetime import timedelta
from typing import Annotated, Self

from pydantic import (
    AfterValidator,
    BeforeValidator,
    Field,
    Strict,
    StrictInt,
    field_validator,
    model_validator,
)

from wdrip.errors import InvalidInput
from wdrip.models.base.cron import Cron, normalize_cron
from wdrip.models.base.files.shapes import Ascii
from wdrip.models.base.parsing import StoredDocument, field_error, read_document
from wdrip.models.base.patterns import BUCKET, anchor
from wdrip.models.base.times import duration_to_seconds
from wdrip.models.config import spellings


class BackupTiers(StoredDocument):
    """Backups retained in addition to the newest ones: the last of each hour, day and ISO week, in UTC."""

    hourly: Annotated[StrictInt, Field(ge=0)] = Field(
        24, description="Retain the last backup of each hour, for this many hours; 0 turns this off."
    )
    daily: Annotated[StrictInt, Field(ge=0)] = Field(
        30, description="Retain the last backup of each day, for this many days; 0 turns this off."
    )
    weekly: Annotated[StrictInt, Field(ge=0)] = Field(
        0, description="Retain the last backup of each ISO week, for this many weeks."
    )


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

_SCHEDULE_FIELDS = {"interval_seconds", "cron", "max_age_seconds"}
"""The fields of a policy that can contradict each other."""


class BackupPolicy(StoredDocument):
    """How often a cluster is backed up and how long backups are retained.

    `wdrip apply` changes only the keys that the file names.
    """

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
    )
    continuous: Annotated[bool, Strict()] | None = Field(
        None,
        description="Record etcd's changes between snapshots, for point-in-time recovery. A new cluster "
        "has it by default.",
    )
    recovery_window_seconds: _Seconds | None = Field(
        None,
        alias="recoveryWindowSeconds",
        description="How far back point-in-time recovery reaches, from an hour to 7 days; by default a day.",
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

    def updated_with(self, written: "BackupPolicy") -> "BackupPolicy":
        """Return this policy with the values that `written` names.

        Raises InvalidInput if they contradict a value that stays.
        """
        changes = _list_named(written)
        changes["tiers"] = self.tiers.model_copy(update=_list_named(written.tiers))  # type: ignore[computed-keys]
        if "interval_seconds" in changes:
            # Both keys set the schedule. The interval would have no effect if `cron` stayed.
            changes.setdefault("cron", None)
        if self.copy_to and written.copy_to and self.copy_to.bucket == written.copy_to.bucket:
            changes["copy_to"] = self.copy_to.model_copy(update=_list_named(written.copy_to))  # type: ignore[computed-keys]
        # A stored policy has None for off, whereas None in a file means no change.
        is_continuous = self.continuous if written.continuous is None else written.continuous
        changes["continuous"] = is_continuous or None
        updated = self.model_copy(update=changes)  # type: ignore[computed-keys]
        try:
            read_document(BackupPolicy, updated.model_dump(include=_SCHEDULE_FIELDS))
        except InvalidInput as error:
            problem = f"{error.problem} (the cluster's values apply to the keys that are left out)"
            raise InvalidInput(f"backup.{error.field}", problem, error.remedy) from None
        return updated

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


def _list_named(section: StoredDocument) -> dict[str, object]:
    """Return the values that the user has named, by field name."""
    return {name: value for name, value in section if name in section.model_fields_set}
