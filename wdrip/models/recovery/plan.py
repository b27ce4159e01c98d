"""The plan of a recovery, its requests and its results."""

from datetime import datetime
from enum import StrEnum
from functools import partial
from typing import Annotated

from pydantic import AwareDatetime, BaseModel, BeforeValidator, ConfigDict, Field

from wdrip.errors import InvalidInput
from wdrip.models.backup.index import BackupEntry, Date
from wdrip.models.backup.shared_resources import SharedResources
from wdrip.models.backup.timeline import PointInTime, format_exact_time
from wdrip.models.base.text import Text, truncate
from wdrip.models.change_state.change import ChangeStage
from wdrip.models.change_state.template import Template
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.cluster.reference import ClusterAnswer, ClusterRef
from wdrip.models.config.manifests import Addons
from wdrip.models.config.node_setup import NodeSetup
from wdrip.models.config.software import Kubernetes

ENCRYPT_SECRETS = "kubernetes.encryptSecrets"
"""A value of `Difference.setting`."""

ALLOW_SHARED_RESOURCES = "--allow-shared-resources"

RECOVERED_FROM = "recovered from backup"
"""Prefix of the first note that a recovery adds to the cluster's record."""

MAY_TRUST_RETIRED = (
    "warning: the source's current CAs and keys are not in the bucket, so the newest in its backups are "
    "used; if a later rotation has retired them, they work again until you rotate the recovered cluster"
)
"""A value in `RecoveryPlan.refused`."""


class _Model(BaseModel):
    model_config = ConfigDict(frozen=True)


class Stage(StrEnum):
    """The stages of a recovery. `wdrip.models.recovery.stages` defines their order."""

    PAUSE_AUTOMATION = "pause-automation"
    BACK_UP_TARGET = "back-up-target"
    STAGE_IDENTITY = "stage-identity"
    BUILD_MASTER = "build-master"
    PROVE_BACKUP = "prove-backup"
    """Test-restore the backup on the new master."""
    RESTORE_ETCD = "restore-etcd"
    CATCH_UP = "catch-up"
    """Copy the changes that the old masters have made since the planned state."""
    LOOK_AGAIN = "look-again"
    """Confirm that the quorum is still lost."""
    TAKE_LAST_CHANGES = "take-last-changes"
    """Stop the old API servers, and copy the changes that they made until then."""
    SET_OLD_ASIDE = "set-old-aside"
    """Stop the machines that are replaced."""
    START_CONTROL_PLANE = "start-control-plane"
    CLEAN_STALE = "clean-stale"
    CHECK_API = "check-api"
    ADOPT_IDENTITY = "adopt-identity"
    SWITCH_ENDPOINT = "switch-endpoint"
    BIND_ADDONS = "bind-addons"
    BIND_TO_TARGET = "bind-to-target"
    WRITE_SIZES = "write-sizes"
    RENEW_WATCHERS = "renew-watchers"
    """Restart the components whose watches have seen revisions after the backup."""
    AWAIT_WORKERS = "await-workers"
    SEE_ADDONS = "see-addons"
    """Check that the add-ons are healthy."""
    RESUME_AUTOMATION = "resume-automation"
    GROW_MASTERS = "grow-masters"
    BACK_UP_RESULT = "back-up-result"
    RETIRE_OLD_MACHINES = "retire-old-machines"


class SizesChoice(StrEnum):
    """Which numbers of masters and workers a recovered cluster has."""

    NOW = "now"
    """The sizes that users requested last; with another cluster's backup, the larger of the two."""
    BACKUP = "backup"
    """The sizes in the backup; surplus machines are deleted."""


class Size(_Model):
    """The desired number of masters or of a pool's machines; None if the pool does not exist."""

    at_backup: int | None
    now: int | None


class Sizes(_Model):
    """The sizes at the time of the backup and now, shown to the user who approves a recovery."""

    choice: SizesChoice = SizesChoice.NOW
    recorded: bool = False
    """Whether the sizes at the backup are known."""
    seen: AwareDatetime | None = None
    """When the current sizes were last observed; None if they are unknown."""
    masters: Size
    pools: dict[str, Size] = Field(default_factory=dict)
    """By pool name."""


class Difference(_Model):
    """A setting in which the backup and the cluster that it is restored onto differ."""

    setting: Text
    """As in config.yaml, e.g. `kubernetes.apiServer.extraArgs.api-audiences`."""
    at_backup: Text
    now: Text
    from_backup: bool
    """True if the recovered cluster has the backup's value."""


class RecoveredSettings(_Model):
    """The parts of a cluster's record that a recovery replaces, besides the network."""

    kubernetes: Kubernetes
    addons: Addons
    addon_packages: tuple[str, ...]
    template: Template | None = None
    """The package and configuration to recover with, if they may differ from the record. Applied first."""
    follow_up: tuple[ChangeStage, ...] = ()
    """The stages of a change that must run after the recovery, because the backup predates them."""
    written: Template | None = None
    """The `origin` of the follow-up change, if the restored objects were written for other settings."""
    node_setup: NodeSetup | None = None
    """The set-ups, if another cluster's backup adds to the target's own."""

    def applied_to(self, record: ClusterRecord) -> ClusterRecord:
        record = record.with_template(self.template)
        config = record.config.model_copy(update={"kubernetes": self.kubernetes, "addons": self.addons})
        if self.node_setup is not None:
            config = config.model_copy(update={"node_setup": self.node_setup})
        return record.model_copy(update={"config": config, "addon_packages": list(self.addon_packages)})


class RecoveryPlan(_Model):
    """What a recovery will do. It is shown for approval, and then run."""

    target: str
    """The cluster whose infrastructure is used."""
    source: str
    """The cluster whose objects and identity are restored; the same as `target` for a recovery in place."""
    earlier: bool = False
    """True if the source is a deleted cluster whose name has been reused."""
    backup: BackupEntry
    fallbacks: tuple[str, ...] = ()
    """Dates of older good backups, newest first. Each is offered for approval if the previous one fails."""
    refused: tuple[Text, ...] = ()
    """Why newer backups are not used: one message each for the newest, and one for all others. After a
    rotation, the last message says which CAs and keys are used."""
    doubts: tuple[Text, ...] = ()
    """Why this state is older than the one that was asked for, or may be wrong. Only a user who has been
    shown them can approve the plan: neither `RecoverRequest.consented` nor the `quorumLoss` policy does."""
    loss: Text
    """Describes for the user which changes would be lost."""
    wanted_masters: int = Field(ge=1)
    """How many masters the cluster had."""
    sizes: Sizes | None = None
    """None in plans of earlier versions."""
    only_while_lost: bool = False
    """True if a lost quorum is the only reason. The recovery then ends if the quorum returns before the first
    disruptive stage."""
    steps: tuple[Stage, ...]
    settings: RecoveredSettings | None = None
    """The recovered cluster's settings; None if its record stays unchanged."""
    differences: tuple[Difference, ...] = ()
    has_setup: bool = False
    """True if the new master gets `nodeSetup.all`."""
    source_answers: bool = False
    """True if the backup is another cluster's, whose API server responded when this was planned."""
    local_volumes: tuple[Text, ...] = ()
    """Describes the local data for which old machines are held instead of deleted."""
    shown_volumes: dict[str, tuple[str, ...]] = Field(default_factory=dict)
    """Identifies the volumes that `local_volumes` names, by instance id."""
    deletes_volumes: bool = False
    """True if the approval has included consent to the loss of `shown_volumes`."""
    at: AwareDatetime | None = None
    """The time that the user asked for, if any."""
    newest: bool = False
    """True if the newest state was asked for, and not a particular backup or time."""
    seen_revision: int = 0
    """The highest revision that the target's etcd is known to have had."""

    @property
    def highest_revision(self) -> int:
        """The revision from which the restored etcd's is raised, so that it exceeds all that clients saw."""
        return max((self.point or self.backup).revision, self.seen_revision)

    @property
    def point(self) -> PointInTime | None:
        """The state up to which the deltas are replayed onto `backup`; None for the snapshot alone."""
        point = (self.backup.model_extra or {}).get("point")
        return None if point is None else PointInTime.model_validate(point)

    def with_point(self, point: PointInTime) -> "RecoveryPlan":
        """Return a copy of the plan that recovers to this point in time. Clients read `backup.point`."""
        backup = self.backup.model_copy(update={"point": point.model_dump(mode="json")})  # type: ignore[model-update]
        return self.model_copy(update={"backup": backup})

    def with_doubt(self, doubt: str) -> "RecoveryPlan":
        """Return a copy of the plan with one more doubt; the plan itself if `doubt` is empty."""
        return self.model_copy(update={"doubts": (*self.doubts, truncate(doubt))}) if doubt else self

    def describe_risk(self) -> str:
        """Summarize for a notification what an approval would accept: the first doubt, or else the loss."""
        risk = f"is in doubt: {self.doubts[0]}" if self.doubts else f"would lose {self.loss}"
        return f"a recovery from backup {self.backup.date} {risk}"

    @property
    def consented_volumes(self) -> dict[str, tuple[str, ...]]:
        """The local volumes whose loss a user has accepted, by instance id."""
        return self.shown_volumes if self.deletes_volumes else {}

    @property
    def takes_last_changes(self) -> bool:
        """True if the recovery also restores what the old masters change until they stop."""
        return self.newest and self.in_place

    def describe_replay(self) -> str:
        """Return `, with the changes until TIME` if the recovery ends at the plan's point; else empty."""
        if self.point is None or self.takes_last_changes:
            return ""
        return f", with the changes until {self.point.time:%Y-%m-%d %H:%M:%S} UTC"

    @property
    def shared_resources(self) -> SharedResources:
        """The objects that both the source and the recovered cluster would act on."""
        return self.backup.shared_resources or SharedResources()

    def check_sharing(self, *, allowed: bool) -> InvalidInput | None:
        """Return an error if two running clusters would compete for cloud resources, else None.

        allowed: the approval has `allow_shared_resources` set.
        """
        if allowed or not self.source_answers or not self.shared_resources.may_conflict:
            return None
        return InvalidInput(
            "--from",
            f"the API server of {self.source} still answers, and both clusters would act on "
            f"{self.shared_resources.describe()}",
            advise_on_sharing(self.source, "`wdrip recover`"),
        )

    def apply_settings(self, record: ClusterRecord) -> ClusterRecord:
        """Return the target's record with the recovered cluster's settings."""
        return self.settings.applied_to(record) if self.settings else record

    @property
    def in_place(self) -> bool:
        """Whether the cluster is recovered on its own infrastructure."""
        return self.source == self.target and not self.earlier

    def is_equivalent_to(self, other: "RecoveryPlan") -> bool:
        """True if the other plan restores the same backup, in the same stages and with the same result."""

        def summarize(plan: "RecoveryPlan") -> tuple[object, ...]:
            sizes = plan.sizes and (plan.sizes.choice, plan.sizes.masters, plan.sizes.pools)
            revision = (plan.point or plan.backup).revision
            origin = plan.source, plan.earlier, plan.source_answers, plan.backup.date, revision
            return origin, plan.wanted_masters, sizes, plan.settings, plan.steps, plan.shown_volumes

        warns_alike = (MAY_TRUST_RETIRED in self.refused) == (MAY_TRUST_RETIRED in other.refused)
        return warns_alike and summarize(self) == summarize(other)


def advise_on_sharing(source: str, command: str) -> str:
    """Say how a user can go on if `command` is refused because the backup's cluster still runs."""
    return (
        f"repeat the {command} command with {ALLOW_SHARED_RESOURCES}, or after you have run "
        f"`wdrip pause {source}` and stopped its masters, which wdrip starts again when the pause ends"
        "; while both clusters run, each may delete the other's load balancers and volumes"
    )


def format_recover_command(
    target: str, source: str = "", *, date: str = "", at: datetime | None = None
) -> str:
    """Return the command that offers a recovery to a time, or else from the snapshot of `date`."""
    state = f"--at {format_exact_time(at)}" if at else f"--backup {date}"
    return f"wdrip recover -n {target}{f' -f {source}' if source else ''} {state}"


def format_same_recovery(plan: RecoveryPlan) -> str:
    """Return the command that offers the plan's state again. `--backup` would leave out its deltas."""
    source, at = "" if plan.in_place else plan.source, plan.point.time if plan.point else None
    command = format_recover_command(plan.target, source, date=plan.backup.date, at=at)
    return command + (" --sizes backup" if plan.sizes and plan.sizes.choice is SizesChoice.BACKUP else "")


class RecoverRequest(_Model, ClusterRef):
    """Input of the `recover` update, which makes a recovery offer. The `approve` update starts it."""

    source: str = ""
    """The cluster whose backup is restored; empty for a recovery in place. The cluster's own name selects an
    earlier cluster that had this name."""
    date: Date | None = None
    """The backup's date; None for the newest state: a surviving etcd member's data, or else the newest good
    backup with its deltas."""
    at: AwareDatetime | None = None
    """The time whose state is recovered. It excludes `date`."""
    sizes: SizesChoice = SizesChoice.NOW
    consented: bool = False
    """Approved in advance (`--yes`): start at once, unless the plan has doubts."""
    allow_shared_resources: bool = False
    """`consented` applies even if the source is still running; see `RecoveryPlan.check_sharing`."""
    delete_local_volumes: bool = False
    """`consented` also covers the loss of the local volumes that the plan names."""
    requested_by: Text = ""

    @property
    def is_for_newest(self) -> bool:
        """True if the request names neither a backup nor a time."""
        return self.date is None and self.at is None


class WithdrawRequest(_Model, ClusterRef):
    """Input of the `withdraw` update."""

    offered: AwareDatetime | None = None
    """`Offer.at` of the offer that was shown; None withdraws any offer."""


class ApproveRequest(_Model, ClusterRef):
    """Input of the `approve` update, which starts the offered recovery."""

    offered: AwareDatetime | None = None
    """`Offer.at` of the only offer that is approved. It is required."""
    restores: str
    """Date of the backup that was shown; no other backup is approved."""
    allow_shared_resources: bool = False
    """Approve even if the source is still running; see `RecoveryPlan.check_sharing`."""
    delete_local_volumes: bool = False
    """Consent to the loss of the local volumes that the plan names. Without it, their machines are held."""
    approved_by: Text = ""


class Offer(_Model):
    """A recovery offer: a planned recovery that waits for approval, or is approved and queued."""

    request: Annotated[
        RecoverRequest, BeforeValidator(partial(RecoverRequest.model_validate, extra="ignore"))
    ]
    """Part of an answer here, so unknown fields are ignored."""
    plan: RecoveryPlan
    at: AwareDatetime
    """When it was planned."""
    approved_by: Text = ""
    """Empty until it is approved."""
    backup_failure: Text = ""
    """Why the backup just before the offer failed; empty if it did not."""
    change: str = ""
    """The `Change.position` of the cluster's last change when it was planned."""


class OfferResponse(_Model, ClusterAnswer):
    """The response of the `recover` update and of the `offer` query."""

    offer: Offer | None = None
    """None if no recovery waits for approval."""
    notes: tuple[Text, ...] = ()


class RestoredEtcd(_Model):
    """What the machine reports about the etcd that it restored and started."""

    revision: int = Field(ge=1)
    live_keys: int = Field(ge=0)
