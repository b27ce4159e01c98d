"""Settings that a user may change while the cluster runs."""

from typing import Annotated

from pydantic import AwareDatetime, BaseModel, BeforeValidator, ConfigDict, Field, PlainSerializer

from wdrip.models.base.defaults import dump_named
from wdrip.models.base.parsing import validate_as_user_input
from wdrip.models.base.text import Text
from wdrip.models.cluster.reference import ClusterRef
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.maintenance import MAX_WINDOWS, MaintenanceWindow

_Window = Annotated[MaintenanceWindow, BeforeValidator(validate_as_user_input(MaintenanceWindow))]
_Policy = Annotated[
    BackupPolicy, BeforeValidator(validate_as_user_input(BackupPolicy)), PlainSerializer(dump_named)
]


class Settings(BaseModel):
    """Changes to the cluster's configuration. A field that is None is left unchanged."""

    model_config = ConfigDict(extra="forbid")

    backup: _Policy | None = None
    """Changes only the keys that it names."""
    deletion_protection: bool | None = None
    certificates_after: AwareDatetime | None = None
    maintenance_windows: list[_Window] | None = Field(default=None, max_length=MAX_WINDOWS)
    """Replaces all windows; an empty list removes them."""

    def apply_to(self, config: ClusterConfig) -> ClusterConfig:
        """Return the changed configuration. Raises InvalidInput if its backup policy would be invalid."""
        changes = {name: value for name, value in self if value is not None}
        if self.backup:
            changes["backup"] = config.backup.updated_with(self.backup)
        return config.model_copy(update=changes)  # type: ignore[computed-keys]

    @property
    def description(self) -> str:
        """The changed settings, e.g. `backup, deletion protection on`."""
        protection = "on" if self.deletion_protection else "off"
        parts = (
            "backup" if self.backup else "",
            "" if self.deletion_protection is None else f"deletion protection {protection}",
            "new certificates" if self.certificates_after else "",
            "" if self.maintenance_windows is None else "maintenance windows",
        )
        return ", ".join(filter(None, parts))


SETTING_FIELDS = (*Settings.model_fields, "quorum_loss")
"""The fields of `ClusterConfig` that take effect as soon as they are stored. No stage of a change writes
them, so users can set them while a change runs. `quorum_loss` is set only by `wdrip apply`."""


class ConfigureRequest(ClusterRef):
    """Input of the `configure` update."""

    settings: Settings
    requested_by: Text = ""
