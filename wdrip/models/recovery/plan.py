"""A recovery: its plan, its requests, and its results."""

from enum import StrEnum

from pydantic import AwareDatetime, BaseModel, ConfigDict, Field

from wdrip.errors import InvalidInput
from wdrip.models.backup.index import BackupEntry, Date
from wdrip.models.backup.shared_resources import SharedResources
from wdrip.models.base.text import Text
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.cluster.reference import ClusterRef
from wdrip.models.config.cluster import Kubernetes
from wdrip.models.config.manifests import Addons

ENCRYPT_SECRETS = "kubernetes.encryptSecrets"
"""A `Difference.setting`."""

ALLOW_SHARED_RESOURCES = "--allow-shared-resources"

RECOVERED_FROM = "recovered from backup"
"""How the first of a recovery's notes in the cluster's record begins."""


class _Model(BaseModel):
    model_config = ConfigDict(extra="forbid", frozen=True)


class Stage(StrEnum):
    """The kinds of step of a recovery; wdrip/models/recovery/stages.py has their order."""

    PAUSE_AUTOMATION = "pause-automation"
    BACK_UP_TARGET = "back-up-target"
    STAGE_IDENTITY = "stage-identity"
    BUILD_MASTER = "build-master"
    PROVE_BACKUP = "prove-backup"
    RESTORE_ETCD = "restore-etcd"
    LOOK_AGAIN = "look-again"
    SET_OLD_ASIDE = "set-old-aside"
    START_CONTROL_PLANE = "start-control-plane"
    CLEAN_STALE = "clean-stale"
    CHECK_API = "check-api"
    ADOPT_IDENTITY = "adopt-identity"
    SWITCH_ENDPOINT = "switch-endpoint"
    BIND_ADDONS = "bind-addons"
    BIND_TO_TARGET = "bind-to-target"
    WRITE_SIZES = "write-sizes"
    RENEW_WATCHERS = "renew-watchers"
    AWAIT_WORKERS = "await-workers"
    SEE_ADDONS = "see-addons"
    RESUME_AUTOMATION = "resume-automation"
    GROW_MASTERS = "grow-masters"
    BACK_UP_RESULT = "back-up-result"
    RETIRE_OLD_MACHINES = "retire-old-machines"


class SizesChoice(StrEnum):
    """Which numbers of masters and workers a recovered cluster has."""

    NOW = "now"
    """Those that people asked for last; with another cluster's backup, the greater of the two for each."""
    BACKUP = "backup"
    """Those in the backup; machines beyond them are deleted."""


class Size(_Model):
    """The requested number of masters or of a pool's machines, then and now; None: no such pool."""

    at_backup: int | None
    now: int | None


class Sizes(_Model):
    """The sizes at the backup and now, for the decision about a recovery."""

    choice: SizesChoice = SizesChoice.NOW
    recorded: bool = False
    """Whether the sizes at the backup are known."""
    seen: AwareDatetime | None = None
    """When wdrip last saw the current sizes; None: they are unknown."""
    masters: Size
    pools: dict[str, Size] = Field(default_factory=dict)
    """By name."""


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

    def applied_to(self, record: ClusterRecord) -> ClusterRecord:
        """The record with these settings."""
        config = record.config.model_copy(update={"kubernetes": self.kubernetes, "addons": self.addons})
        return record.model_copy(update={"config": config, "addon_packages": list(self.addon_packages)})


class RecoveryPlan(_Model):
    """What a recovery will do; shown before it starts, and then carried out."""

    target: str
    """The cluster whose infrastructure is used."""
    source: str
    """The cluster whose objects and identity come back; `target` itself when in place."""
    earlier: bool = Field(False, exclude_if=lambda earlier: not earlier)
    """The source is an earlier cluster of that name, which was deleted and left its backups."""
    backup: BackupEntry
    """What is restored."""
    fallbacks: tuple[str, ...] = ()
    """Dates of older good backups, the newest first; if the chosen one cannot be restored, the next is
    offered, and consent is asked for again."""
    refused: tuple[Text, ...] = ()
    """Why newer backups are not used: a sentence for each of the newest, and one for the others."""
    loss: Text
    """What would be lost, for people."""
    wanted_masters: int = Field(ge=1)
    """How many masters the cluster had."""
    sizes: Sizes | None = None
    """Masters and workers at the backup and now; None in a plan of a version that did not show them."""
    only_while_lost: bool = False
    """A lost quorum is the only reason: the recovery ends if the quorum is back before anything is
    disturbed."""
    steps: tuple[Stage, ...]
    # Earlier versions reject a plan with the following fields, and could not carry it out.
    settings: RecoveredSettings | None = Field(None, exclude_if=lambda settings: settings is None)
    """Of the recovered cluster; None: those of its record."""
    differences: tuple[Difference, ...] = Field((), exclude_if=lambda differences: not differences)
    source_answers: bool = Field(False, exclude_if=lambda answers: not answers)
    """The backup is another cluster's, whose API server answered when the recovery was planned."""

    @property
    def shared_resources(self) -> SharedResources:
        """What the backup has that its source and the recovered cluster would both act on."""
        return self.backup.shared_resources or SharedResources()

    def sharing_refusal(self, *, allowed: bool) -> InvalidInput | None:
        """Why consent is not enough: two running clusters would take cloud resources from each other.

        allowed: the consent says `allow_shared_resources`.
        """
        if allowed or not self.source_answers or not self.shared_resources.may_conflict:
            return None
        return InvalidInput(
            "--from",
            f"the API server of {self.source} still answers, and both clusters would act on "
            f"{self.shared_resources.describe()}",
            f"delete or stop {self.source} and run `wdrip recover` again, or add {ALLOW_SHARED_RESOURCES}",
        )

    def recovered(self, record: ClusterRecord) -> ClusterRecord:
        """The target's record with the settings that the recovered cluster has."""
        return self.settings.applied_to(record) if self.settings else record

    @property
    def in_place(self) -> bool:
        """Whether the cluster is recovered on its own infrastructure."""
        return self.source == self.target and not self.earlier

    def does_the_same(self, other: "RecoveryPlan") -> bool:
        """Whether the other plan restores the same backup, in the same steps and with the same result."""

        def essence(plan: "RecoveryPlan") -> tuple[object, ...]:
            sizes = plan.sizes and (plan.sizes.choice, plan.sizes.masters, plan.sizes.pools)
            return plan.source, plan.earlier, plan.backup.date, plan.wanted_masters, sizes, plan.steps

        shown = (self.settings, self.source_answers) == (other.settings, other.source_answers)
        return shown and essence(self) == essence(other)


class RecoverRequest(_Model, ClusterRef):
    """Input of the `recover` update: what to recover from. It makes an offer; `approve` starts it."""

    source: str = ""
    """The cluster whose backup is restored; empty: the cluster itself, in place. With a date, that backup
    decides which cluster of the name is meant, so the cluster's own name stands for an earlier one."""
    date: Date | None = None
    """The backup; None: the newest good one, or what a live etcd member has if that is newer."""
    sizes: SizesChoice = SizesChoice.NOW
    consented: bool = False
    """Start at once, with the first good backup that can be restored (`--yes`)."""
    allow_shared_resources: bool = Field(False, exclude_if=lambda allowed: not allowed)
    """`consented` holds even if the source still runs; see `RecoveryPlan.sharing_refusal`."""
    requested_by: Text = ""


class WithdrawRequest(_Model, ClusterRef):
    """Input of the `withdraw` update."""

    offered: AwareDatetime | None = None
    """`Offer.at` of the offer that was shown. None: whichever there is."""


class ApproveRequest(_Model, ClusterRef):
    """Input of the `approve` update: consent to the recovery that was offered."""

    offered: AwareDatetime | None = None
    """`Offer.at` of the offer that was shown; the consent is for no other. Senders of earlier versions do not
    give it, and are rejected."""
    restores: str
    """Date of the backup that was shown; the consent is for no other."""
    allow_shared_resources: bool = Field(False, exclude_if=lambda allowed: not allowed)
    """The consent holds even if the source still runs; see `RecoveryPlan.sharing_refusal`."""
    approved_by: Text = ""


class Offer(_Model):
    """A recovery that waits for consent, or has it and waits for its turn."""

    request: RecoverRequest
    plan: RecoveryPlan
    at: AwareDatetime
    """When it was planned."""
    approved_by: Text = ""
    """Who consented; empty: nobody yet."""


class OfferResponse(_Model, ClusterRef):
    """Answer of the `recover` update and of the query `offer`."""

    offer: Offer | None = None
    """None: nothing waits for consent."""
    notes: tuple[Text, ...] = ()


class RestoredEtcd(_Model):
    """What the machine reports about the etcd that it restored and started."""

    # Running workflows have a former field in their history.
    model_config = ConfigDict(extra="ignore")

    revision: int = Field(ge=1)
    live_keys: int = Field(ge=0)


Offered, Restored = OfferResponse, RestoredEtcd  # Their names in 0.3.0.
