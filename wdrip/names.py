"""Every name that two parts of wdrip must agree on: workflow ids, search attributes, bucket keys, tags."""

import hashlib
import re
from datetime import UTC, datetime
from enum import StrEnum

TASK_QUEUE = "wdrip"
"""The Temporal task queue of wdrip's workflows and of the steps that they carry out."""


class Queue(StrEnum):
    """The kinds of work that have slots of their own on each worker, so that none starves another."""

    STEPS = ""
    """What changes something, on the workflows' own queue."""
    PASSES = "passes"
    """Observing, deciding and other short reads."""
    WATCHES = "watches"
    """Waiting for a change: thousands at a time, without a thread each."""
    BACKUPS = "backups"
    """Backups on schedule, and drills."""

    def task_queue(self, workflows: str) -> str:
        """This kind's Temporal task queue, e.g. `wdrip-passes`, by the name of the workflows' queue."""
        return f"{workflows}-{self}" if self else workflows


DEPLOYMENT = "wdrip"
"""The Worker Deployment in Temporal of every worker, whichever queue it polls: a version is rolled out for
all of them at once."""

_WORKER_MARK = " wdrip/"

# Search attributes (all Keyword). SQL stores allow ten Keywords per namespace: keep the list short.
SEARCH_CLUSTER = "WdripCluster"
SEARCH_REGION = "WdripRegion"
SEARCH_PHASE = "WdripPhase"
SEARCH_OPERATION = "WdripOperation"
SEARCH_BACKUP = "WdripBackup"
SEARCH_ATTRIBUTES = (SEARCH_CLUSTER, SEARCH_REGION, SEARCH_PHASE, SEARCH_OPERATION, SEARCH_BACKUP)
"""What a Temporal namespace must have registered before a worker starts."""

QUERY_PROGRESS = "progress"
QUERY_RECORD = "record"
QUERY_OFFER = "offer"
"""Queries of a cluster's workflow: what is done to it, its index entry, the recovery that awaits consent."""

MEMO_CLUSTER_UID = "wdrip-cluster-uid"
"""Memo of workflows whose id has only the cluster's name: the uid of the cluster."""

METRIC_LAST_GOOD_BACKUP = "wdrip_last_good_backup_timestamp_seconds"
METRIC_BACKUP_ALARMS = "wdrip_backup_alarms"
METRIC_ETCD_SIZE = "wdrip_etcd_size_bytes"
METRIC_ETCD_IN_USE = "wdrip_etcd_in_use_bytes"
METRIC_ETCD_LIMIT = "wdrip_etcd_limit_bytes"
METRIC_ETCD_FULL = "wdrip_etcd_full"
METRIC_ETCD_CORRUPT = "wdrip_etcd_corrupt"
METRIC_ETCD_DIFFERENT = "wdrip_etcd_different_members"
METRIC_ETCD_OBSERVED = "wdrip_etcd_observed_timestamp_seconds"
METRIC_PASSES_DELAY = "wdrip_pass_delay"
METRIC_THROTTLED_CALLS = "wdrip_throttled_calls"

TAG_CLUSTER = "wdrip/cluster"
TAG_CLUSTER_UID = "wdrip/cluster-uid"
TAG_ROLE = "wdrip/role"
TAG_NODE_POOL = "wdrip/nodepool"
ROLE_MASTER = "master"
ROLE_WORKER = "worker"
ROLE_COMING = "coming"
"""A master that a recovery builds and that gets no traffic yet."""
ROLE_RETIRED = "retired"
"""A machine that a recovery has replaced; it is stopped, and deleted when the new ones are complete."""
TAG_FORMER_ROLE = "wdrip/former-role"
"""The role that a retired machine had; it gets it back when the recovery is undone."""
TAG_RECOVERY = "wdrip/recovery"
"""Which recovery built a machine, or retired it."""

API_PORT = 6443
"""Port of the API server on machines and on the load balancer (kubeadm's default)."""

BACKUP_DATE = r"\d{8}-\d{4}"
"""The form of a backup's date, `yyyymmdd-HHMM`, the folder of its objects in the bucket."""

BUCKET_PREFIX = "wdrip"
CLUSTERS_PREFIX = f"{BUCKET_PREFIX}/clusters/"
PACKAGES_PREFIX = f"{BUCKET_PREFIX}/packages/"
PACKAGE_INDEX_KEY = f"{PACKAGES_PREFIX}index.json"
NEUTRAL_REPOSITORY = "wdrip.local"
"""Repository of every image in a package; a machine adds the cluster's own to those of Kubernetes."""
TRANSIT_PREFIX = f"{BUCKET_PREFIX}/transit/"
BACKUP_PREFIX = f"{BUCKET_PREFIX}/backup"
SECRETS_PREFIX = f"{BUCKET_PREFIX}/secrets/"
KEY_INDEX_PREFIX = f"{BUCKET_PREFIX}/keys/index/"
KEY_REPORTS_PREFIX = f"{BUCKET_PREFIX}/keys/workers/"
LOGS_PREFIX = f"{BUCKET_PREFIX}/logs/"
_LOG_TIME = "%Y%m%d-%H%M%S"


def worker_identity(process: int, host: str, version: str) -> str:
    """A worker's identity in Temporal, e.g. `1234@host wdrip/0.3.0`."""
    return f"{process}@{host}{_WORKER_MARK}{version}"


def is_legacy_worker(identity: str) -> bool:
    """Whether a worker is of wdrip 0.2.0 or earlier: those had Temporal's own `process@host`."""
    return _WORKER_MARK not in identity


def cluster_workflow_id(cluster: str) -> str:
    """The `Cluster` workflow's id: the cluster's name itself, so that Temporal refuses a second one."""
    return cluster


def stack_name(cluster: str) -> str:
    """The ROS stack of a cluster carries the cluster's name."""
    return cluster


def cluster_key(cluster: str) -> str:
    """Bucket key of the cluster's index entry (JSON, no secrets)."""
    return f"{CLUSTERS_PREFIX}{cluster}.json"


def stored_objects_key(cluster: str) -> str:
    """Bucket key of the cluster's MasterSet and NodePools as they were last seen (JSON, no secrets)."""
    return f"{BUCKET_PREFIX}/objects/{cluster}.json"


def memory_key(cluster: str) -> str:
    """Bucket key of what is remembered of the cluster from one pass to the next (JSON, no secrets)."""
    return f"{BUCKET_PREFIX}/memory/{cluster}.json"


def owners_prefix(uid: str) -> str:
    """Prefix of the documents that say who keeps a cluster (JSON, no secrets)."""
    return f"{BUCKET_PREFIX}/owners/{uid}/"


def owner_key(uid: str, epoch: int) -> str:
    """Bucket key of the owner with that epoch; keys are sorted like epochs."""
    return f"{owners_prefix(uid)}{epoch:06d}"


def owner_epoch(key: str) -> int:
    """The epoch in an owner's key; 0 for another object."""
    written = key.rpartition("/")[2]
    return int(written) if written.isdecimal() else 0


def logs_prefix(cluster: str) -> str:
    """Prefix of the logs of all clusters of this name."""
    return f"{LOGS_PREFIX}{cluster}/"


def logs_folder(cluster: str, uid: str) -> str:
    """Prefix of the logs of failures on one cluster's machines (text, no secrets)."""
    return f"{logs_prefix(cluster)}{uid}/"


def log_key(folder: str, at: datetime, subject: str, token: str) -> str:
    """Bucket key of one log."""
    return f"{folder}{at:{_LOG_TIME}}-{subject}-{token}.log"


def log_time(key: str) -> datetime | None:
    """When a log was written, by its key; None for another object."""
    written = "-".join(key.rpartition("/")[2].split("-")[:2])
    try:
        return datetime.strptime(written, _LOG_TIME).replace(tzinfo=UTC)
    except ValueError:
        return None


def secrets_key(cluster: str) -> str:
    """Bucket key of the cluster's sealed secrets bundle."""
    return f"{SECRETS_PREFIX}{cluster}.sealed"


def recovery_secrets_prefix(cluster: str) -> str:
    """Prefix of the sealed secrets that recoveries of a cluster keep temporarily."""
    return f"{SECRETS_PREFIX}{cluster}/"


def staged_secrets_key(cluster: str, attempt_id: str) -> str:
    """Bucket key of the sealed secrets that a recovery has prepared for the cluster."""
    return f"{recovery_secrets_prefix(cluster)}{attempt_id}.staged.sealed"


def previous_secrets_key(cluster: str, attempt_id: str) -> str:
    """Bucket key of the sealed secrets that a recovery replaced, as they were sealed."""
    return f"{recovery_secrets_prefix(cluster)}{attempt_id}.former.sealed"


def key_index_key(revision: int) -> str:
    """Bucket key of a revision of the list of encryption keys (JSON, fingerprints only)."""
    return f"{KEY_INDEX_PREFIX}{revision:06d}"


def key_report_key(worker: str) -> str:
    """Bucket key of the fingerprints that the worker of this identity has (JSON)."""
    return f"{KEY_REPORTS_PREFIX}{hashlib.sha256(worker.encode()).hexdigest()[:16]}"


def key_locks_prefix(subject: str) -> str:
    """Prefix of the markers of those who are writing a cluster's sealed secrets (empty)."""
    return f"{BUCKET_PREFIX}/keys/locks/{subject}/"


def backup_folder(cluster: str) -> str:
    """Prefix of every object of a cluster's backups."""
    return f"{BACKUP_PREFIX}/{cluster}/"


def backup_date(cluster: str, key: str) -> str:
    """The date of the backup that an object of this key belongs to; empty when it belongs to none."""
    date = key.removeprefix(backup_folder(cluster)).partition("/")[0]
    return date if key.startswith(backup_folder(cluster)) and re.fullmatch(BACKUP_DATE, date) else ""


def backup_index_key(cluster: str) -> str:
    """Bucket key of the list of a cluster's backups (JSON, no secrets)."""
    return f"{backup_folder(cluster)}index.json"


def backup_drills_key(cluster: str) -> str:
    """Bucket key of what is remembered about drills that failed (JSON, no secrets)."""
    return f"{backup_folder(cluster)}drills.json"


def backup_key(cluster: str, date: str) -> str:
    """Bucket key of a snapshot; `date` is `yyyymmdd-HHMM`."""
    return f"{backup_folder(cluster)}{date}/snapshot.db"


def backup_entry_key(cluster: str, date: str) -> str:
    """Bucket key of the snapshot's own index entry beside it, from which a lost index is rebuilt."""
    return f"{backup_folder(cluster)}{date}/backup.json"


def backup_config_key(cluster: str, date: str) -> str:
    """Bucket key of the cluster's record as it was at the backup (JSON, no secrets)."""
    return f"{backup_folder(cluster)}{date}/cluster.json"


def backup_objects_key(cluster: str, date: str) -> str:
    """Bucket key of the cluster's MasterSet and NodePools as they were at the backup (JSON, no secrets)."""
    return f"{backup_folder(cluster)}{date}/objects.json"


def backup_secrets_key(cluster: str, date: str) -> str:
    """Bucket key of the cluster's sealed secrets as they were at the backup."""
    return f"{backup_folder(cluster)}{date}/secrets.sealed"


def backup_claim_key(cluster: str, date: str) -> str:
    """Bucket key of the claim by which one backup owns the date (JSON, no secrets)."""
    return f"{backup_folder(cluster)}{date}/claim.json"


def backup_drill_log_key(cluster: str, date: str) -> str:
    """What the machine wrote during the backup's latest drill (text, no secrets)."""
    return f"{backup_folder(cluster)}{date}/drill.log"


def backup_hold_key(cluster: str, date: str, user: str = "") -> str:
    """Bucket key of the mark that a backup is in use and must not be removed (empty). user: who uses it, if
    not a drill."""
    return f"{backup_folder(cluster)}{date}/hold{'-' if user else ''}{user}"


def backup_workflow_id(cluster: str) -> str:
    """The `Backup` workflow's id: one per cluster, so that two at once are one."""
    return f"{cluster}/backup"


def verify_workflow_id(cluster: str) -> str:
    """The `VerifyBackup` workflow's id: one at a time per cluster, since it loads a master."""
    return f"{cluster}/verify"


def copy_workflow_id(cluster: str) -> str:
    """The `CopyBackup` workflow's id: one at a time per cluster."""
    return f"{cluster}/copy"


def backup_schedule_id(cluster: str) -> str:
    """Id of the Temporal schedule that takes a cluster's backups."""
    return f"{cluster}/backup"


def recovery_workflow_id(cluster: str) -> str:
    """The `Recover` workflow's id: one per cluster."""
    return f"{cluster}/recover"


LONGEST_HOST_NAME = 63
"""Of a machine: one label of a DNS name. ECS takes 64 characters (RunInstances, HostName)."""

_LONGEST_PART = 30
"""Characters of a machine's part, e.g. its pool, in the machine's name."""


def machine_name(cluster: str, part: str, token: str = "") -> str:
    """Name and host name of a machine: cluster, part (e.g. its pool), and the beginning of a token that makes
    it unique.

    Names of clusters and pools may be longer than a host name, and have two hyphens in a row, which ECS
    rejects there: they are shortened, and the token keeps them apart.
    """
    tail = "-".join(filter(None, (_joined(part, _LONGEST_PART), token[:8])))
    return f"{_joined(cluster, LONGEST_HOST_NAME - len(tail) - 1)}-{tail}"


def _joined(text: str, longest: int) -> str:
    """The text's beginning, with single hyphens and periods, and none at its ends."""
    return re.sub(r"([-.])[-.]+", r"\1", text)[:longest].strip("-.")


def endpoint_name(cluster: str) -> str:
    """The host name of the API server inside the cluster (resolved by each machine's own hosts file)."""
    return f"apiserver.{cluster}.wdrip"


def api_server(host: str) -> str:
    """URL of an API server, e.g. of the cluster's public endpoint."""
    return f"https://{host}:{API_PORT}"


def etcd_client_url(host: str) -> str:
    """Where etcd on this host takes requests."""
    return f"https://{host}:2379"


def node_name(private_ip: str, instance_id: str) -> str:
    """Kubernetes node name of a machine, e.g. `192.168.0.77.i-bp12a2wcmbrd4383cai3`."""
    return f"{private_ip}.{instance_id}"


def provider_id(region: str, instance_id: str) -> str:
    """`spec.providerID` of a machine's Node, the form that Alibaba's cloud controller manager parses."""
    return f"{region}.{instance_id}"


def client_token(cluster_uid: str, step: str) -> str:
    """An idempotency token that stays the same however often a step is tried.

    `cluster_uid` tells two clusters of the same name apart, `step` two calls for one cluster. The result
    is 40 lower-case hex digits: ECS and ROS allow 64 characters of `[A-Za-z0-9_-]`.
    """
    return hashlib.sha256(f"{cluster_uid}/{step}".encode()).hexdigest()[:40]
