"""A dump: the objects of a backup as its API server lists them, in an encrypted object of the bucket."""

from datetime import timedelta

from pydantic import AwareDatetime, BaseModel, ConfigDict

from wdrip.models.backup.timeline import PointInTime
from wdrip.models.cluster.reference import ClusterRef

DUMP_LIFETIME = timedelta(minutes=30)
"""How long dumps stay readable, and their backups held, after their sandbox has closed."""


class DumpRequest(ClusterRef):
    """Asks a sandbox for the objects of a backup. `uid` and `provider` are those of `cluster`."""

    cluster: str
    """The cluster in whose network the sandbox's machine runs. Its API server may be down."""
    source: str = ""
    """The cluster whose backup is opened, which may be deleted; empty for `cluster`."""
    date: str = ""
    """The date of the backup; empty for the newest good one."""
    namespace: str = ""
    """Empty for all namespaces and all cluster-scoped resources."""
    cluster_resources: tuple[str, ...] = ()
    """The cluster-scoped resources to add to a namespace's objects, by `ApiResource.name`."""
    exclude: tuple[str, ...] = ()
    """The resources to leave out, by `ApiResource.name`."""
    point: PointInTime | None = None
    """The point in time to open, whose base snapshot replaces `date`; None for the snapshot alone."""


class ObjectDump(BaseModel):
    """Refers to a dump. `wdrip.store.dumps.open_dump` reads it."""

    model_config = ConfigDict(frozen=True)

    provider: str
    source: str
    """The cluster whose backup was dumped."""
    date: str
    taken_at: AwareDatetime
    kubernetes_version: str
    key: str
    """The dump's key in the provider's bucket."""
    sha256: str
    """The hash of the encrypted dump. It authenticates the content, because the cipher does not."""
    size: int
    point: PointInTime | None = None
    """The point in time that was opened, if any. `taken_at` is then its time."""


class ApiResource(BaseModel):
    """A resource as the API server's discovery describes it."""

    model_config = ConfigDict(frozen=True)

    group: str = ""
    version: str
    kind: str
    plural: str
    singular: str = ""
    short_names: tuple[str, ...] = ()
    namespaced: bool
    verbs: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        """The resource's name as kubectl writes it, e.g. `secrets` or `deployments.apps`."""
        return f"{self.plural}.{self.group}" if self.group else self.plural

    @property
    def api_version(self) -> str:
        return f"{self.group}/{self.version}" if self.group else self.version
