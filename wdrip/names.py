"""Every name that two parts of wdrip must agree on: workflow ids, search attributes, bucket keys, tags."""

import hashlib
import re
from datetime import UTC, datetime
from enum import StrEnum

TASK_QUEUE = "wdrip"
"""The Temporal task queue of wdrip's workflows and their steps."""


class Queue(StrEnum):
    """The kinds of work that have slots of their own on each worker, so that none starves another."""

    STEPS = ""
    """Activities that change something. They use the workflows' task queue."""
    PASSES = "passes"
    """Observing, deciding and other short reads."""
    WATCHES = "watches"
    """Watches of clusters: thousands at a time, without a thread each."""
    BACKUPS = "backups"
    """Backups on schedule, and drills."""

    def task_queue(self, workflows: str) -> str:
        """Return the Temporal task queue, e.g. `wdrip-passes`, given the name of the workflows' queue."""
        return f"{workflows}-{self}" if self else workflows


DEPLOYMENT = "wdrip"
"""The Temporal Worker Deployment of all workers, so that a version is deployed on all queues at once."""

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
"""Queries of a cluster's workflow: its progress, its index entry, the recovery offer that awaits approval."""

MEMO_CLUSTER_UID = "wdrip-cluster-uid"
"""The memo key for the cluster's uid, on workflows whose ID has only the cluster's name."""

METRIC_LAST_GOOD_BACKUP = "wdrip_last_good_backup_timestamp_seconds"
METRIC_RECOVERABLE_SINCE = "wdrip_recoverable_since_timestamp_seconds"
METRIC_NEWEST_DELTA = "wdrip_newest_delta_timestamp_seconds"
METRIC_BACKUP_ALARMS = "wdrip_backup_alarms"
METRIC_ETCD_SIZE = "wdrip_etcd_size_bytes"
METRIC_ETCD_IN_USE = "wdrip_etcd_in_use_bytes"
METRIC_ETCD_LIMIT = "wdrip_etcd_limit_bytes"
METRIC_ETCD_FULL = "wdrip_etcd_full"
METRIC_ETCD_CORRUPT = "wdrip_etcd_corrupt"
METRIC_ETCD_DIFFERENT = "wdrip_etcd_different_members"
METRIC_ETCD_OBSERVED = "wdrip_etcd_observed_timestamp_seconds"
METRIC_LISTED = "wdrip_clusters_listed_timestamp_seconds"
METRIC_MANAGED = "wdrip_cluster_managed"
METRIC_PHASE = "wdrip_cluster_phase"
METRIC_OPERATION = "wdrip_cluster_operation"
METRIC_APPROVAL_NEEDED = "wdrip_cluster_approval_needed"
METRIC_PAUSED = "wdrip_cluster_paused"
METRIC_BACKUPS_HEALTHY = "wdrip_cluster_backups_healthy"
METRIC_OBSERVED = "wdrip_cluster_observed_timestamp_seconds"
METRIC_HEALTHY = "wdrip_cluster_healthy"
METRIC_ACTION_NEEDED = "wdrip_cluster_action_needed"
METRIC_API_SERVER_UP = "wdrip_api_server_up"
METRIC_MASTERS_DESIRED = "wdrip_masters_desired"
METRIC_MASTERS_READY = "wdrip_masters_ready"
METRIC_POOL_DESIRED = "wdrip_node_pool_desired"
METRIC_POOL_MACHINES = "wdrip_node_pool_machines"
METRIC_POOL_READY = "wdrip_node_pool_ready"
METRIC_CERTIFICATE_EXPIRY = "wdrip_certificate_expiry_timestamp_seconds"
METRIC_CA_EXPIRY = "wdrip_ca_expiry_timestamp_seconds"
METRIC_PASSES_DELAY = "wdrip_pass_delay"
METRIC_THROTTLED_CALLS = "wdrip_throttled_calls"

ANNOTATION_PAUSED = "wdrip/paused"
"""On a Node: wdrip leaves its machine alone, unless the value is `false`."""
ANNOTATION_DELETE_LOCAL_VOLUMES = "wdrip/delete-local-volumes"
"""On a Node: with the value `true`, wdrip may replace its machine although that destroys local volumes."""
ANNOTATION_EVICTED = "wdrip/evicted-workloads"
"""On a NodePool: the workloads that must be Ready again before its next drain, as JSON."""
TAINT_OUTDATED = "wdrip/outdated"
"""On a Node that a rollout will drain. An annotation of the same name shows it in the Node's metadata."""
ANNOTATION_LAST_APPLIED = "wdrip/last-applied"
"""On a Node: the labels and taints that its pool last gave it, as JSON."""

LABEL_NEXT_PROXY = "wdrip/kube-proxy-next"
"""On a Node during a change of `network.mode`: it runs the temporary kube-proxy. Also on that pod."""
ANNOTATION_PROXY_TURN = "wdrip/kube-proxy-turn"
"""On a Node during such a change: `PROXY_TURN_BEGUN`, or the `Change.position` of its last finished turn."""
PROXY_TURN_BEGUN = "begun"
ANNOTATION_CREDENTIALS = "wdrip/credentials"
"""On a Node of a rotated cluster: the `Trust.serial` of its machine's CAs and keys."""
ANNOTATION_CREDENTIALS_UPDATED = "wdrip/credentials-updated"
"""When they were installed, for which the kubelet restarted."""
CREDENTIALS_UPDATING = "updating"
"""The value of ANNOTATION_CREDENTIALS from the start of a Ready Node's update until it has succeeded."""

ANNOTATION_READY_BEFORE_DRAIN = "wdrip/ready-before-drain"
"""On a master's Node that is being replaced: how many Ready pods its workloads had, as JSON."""

TAG_CLUSTER = "wdrip/cluster"
TAG_CLUSTER_UID = "wdrip/cluster-uid"
TAG_ROLE = "wdrip/role"
TAG_NODE_POOL = "wdrip/nodepool"
ROLE_MASTER = "master"
ROLE_WORKER = "worker"
ROLE_COMING = "coming"
"""A new master that a recovery is building. It gets no traffic yet."""
ROLE_RETIRED = "retired"
"""A machine that a recovery has replaced. It is stopped, and deleted once the new masters are complete."""
TAG_FORMER_ROLE = "wdrip/former-role"
"""The previous role of a retired machine. It is restored if the recovery is rolled back."""
TAG_RECOVERY = "wdrip/recovery"
"""Which recovery built a machine, or retired it."""
TAG_HELD = "wdrip/held"
"""On a retired machine that is kept because of its local volumes. The value identifies the volumes."""
TAG_DELETE_LOCAL_VOLUMES = "wdrip/delete-local-volumes"
"""With the value `true`, wdrip may delete the machine although that destroys local data. It needs no Node."""
TAG_SPEC = "wdrip/spec"
"""The digest of the specification from which the machine was created."""
TAG_DATA_DISKS = "wdrip/data-disks"
"""The number of data disks with which a machine was launched. It is absent if there were none."""
TAG_SANDBOX = "wdrip/sandbox"
"""The purpose of a sandbox's machine. Its role is ROLE_COMING, which no version of wdrip reconciles."""

LOCK_RECLAIMED = "recycling"
"""The lock that ECS puts on a spot instance five minutes before it reclaims it."""

API_PORT = 6443
"""Port of the API server on machines and on the load balancer (kubeadm's default)."""

BACKUP_DATE = r"\d{8}-\d{4}"
"""Pattern of a backup's date, `yyyymmdd-HHMM`, which is also its folder in the bucket."""

BUCKET_PREFIX = "wdrip"
CLUSTERS_PREFIX = f"{BUCKET_PREFIX}/clusters/"
PACKAGES_PREFIX = f"{BUCKET_PREFIX}/packages/"
PACKAGE_INDEX_KEY = f"{PACKAGES_PREFIX}index.json"
PACKAGE_HASHES_KEY = f"{PACKAGES_PREFIX}hashes.sealed"
NEUTRAL_REPOSITORY = "wdrip.local"
"""Repository of every image in a package. Machines also tag Kubernetes' images for the cluster's registry."""
TRANSIT_PREFIX = f"{BUCKET_PREFIX}/transit/"
BACKUP_PREFIX = f"{BUCKET_PREFIX}/backup"
SECRETS_PREFIX = f"{BUCKET_PREFIX}/secrets/"
KEY_INDEX_PREFIX = f"{BUCKET_PREFIX}/keys/index/"
KEY_REPORTS_PREFIX = f"{BUCKET_PREFIX}/keys/workers/"
WRAPPED_KEYS_PREFIX = f"{BUCKET_PREFIX}/keys/wrapped/"
"""Below it, `HOLDER/FINGERPRINT` is an encryption key that is encrypted with a worker's access key."""
KEY_PROBE_KEY = f"{BUCKET_PREFIX}/keys/probe"
"""An empty object that is written and deleted, to find out whether the bucket is immutable."""
OWNERS_PREFIX = f"{BUCKET_PREFIX}/owners/"
ENDED_PREFIX = f"{BUCKET_PREFIX}/ended/"
LOGS_PREFIX = f"{BUCKET_PREFIX}/logs/"
_LOG_TIME = "%Y%m%d-%H%M%S"


def worker_identity(process: int, host: str, version: str) -> str:
    """Return a worker's identity in Temporal, e.g. `1234@host wdrip/0.3.0`."""
    return f"{process}@{host}{_WORKER_MARK}{version}"


def is_default_identity(identity: str) -> bool:
    """True for a worker of wdrip 0.2.0 or earlier, which used Temporal's default identity `process@host`."""
    return _WORKER_MARK not in identity


def cluster_workflow_id(cluster: str) -> str:
    """ID of the `Cluster` workflow. It is the cluster's name, so Temporal rejects a second workflow."""
    return cluster


def stack_name(cluster: str) -> str:
    return cluster


def cluster_key(cluster: str) -> str:
    """Bucket key of the cluster's index entry (JSON, no secrets)."""
    return f"{CLUSTERS_PREFIX}{cluster}.json"


def stored_objects_key(cluster: str) -> str:
    """Bucket key of the cluster's MasterSet and NodePools as they were last seen (JSON, no secrets)."""
    return f"{BUCKET_PREFIX}/objects/{cluster}.json"


def object_lists_prefix(cluster: str) -> str:
    """Prefix of the encrypted plans and results of `wdrip restore` and `wdrip backup diff`."""
    return f"{BUCKET_PREFIX}/lists/{cluster}/"


def memory_key(cluster: str) -> str:
    """Bucket key of the state that one reconcile pass stores for the next (JSON, no secrets)."""
    return f"{BUCKET_PREFIX}/memory/{cluster}.json"


def owners_prefix(uid: str) -> str:
    """Prefix of the documents that record which workflow manages a cluster (JSON, no secrets)."""
    return f"{OWNERS_PREFIX}{uid}/"


def owner_key(uid: str, epoch: int) -> str:
    """Bucket key of the owner with that epoch; keys are sorted like epochs."""
    return f"{owners_prefix(uid)}{epoch:06d}"


def owner_epoch(key: str) -> int:
    """Return the epoch in an owner's key, or 0 for any other key."""
    suffix = key.rpartition("/")[2]
    return int(suffix) if suffix.isdecimal() else 0


def logs_prefix(cluster: str) -> str:
    """Prefix of the logs of all clusters of this name."""
    return f"{LOGS_PREFIX}{cluster}/"


def logs_folder(cluster: str, uid: str) -> str:
    """Prefix of the logs of failures on one cluster's machines (text, no secrets)."""
    return f"{logs_prefix(cluster)}{uid}/"


def log_key(folder: str, at: datetime, subject: str, token: str) -> str:
    """Bucket key of one log in a `logs_folder`. `log_time` parses the time from it."""
    return f"{folder}{at:{_LOG_TIME}}-{subject}-{token}.log"


def log_time(key: str) -> datetime | None:
    """Return the time in a log's key, or None for any other key."""
    stamp = "-".join(key.rpartition("/")[2].split("-")[:2])
    try:
        return datetime.strptime(stamp, _LOG_TIME).replace(tzinfo=UTC)
    except ValueError:
        return None


def history_prefix(cluster: str) -> str:
    """Prefix of the histories of all clusters of this name."""
    return f"{BUCKET_PREFIX}/history/{cluster}/"


def history_folder(cluster: str, uid: str) -> str:
    """Prefix of one cluster's events (JSON lines, no secrets)."""
    return f"{history_prefix(cluster)}{uid}/"


def secrets_key(cluster: str) -> str:
    """Bucket key of the cluster's encrypted secrets bundle."""
    return f"{SECRETS_PREFIX}{cluster}.sealed"


def recovery_secrets_prefix(cluster: str) -> str:
    """Prefix of the encrypted secrets that are stored temporarily during a recovery."""
    return f"{SECRETS_PREFIX}{cluster}/"


def staged_secrets_key(cluster: str, attempt_id: str) -> str:
    """Bucket key of the encrypted secrets that a recovery has prepared for the cluster."""
    return f"{recovery_secrets_prefix(cluster)}{attempt_id}.staged.sealed"


def previous_secrets_key(cluster: str, attempt_id: str) -> str:
    """Bucket key of an unchanged copy of the encrypted secrets that a recovery replaced."""
    return f"{recovery_secrets_prefix(cluster)}{attempt_id}.former.sealed"


def key_index_key(revision: int) -> str:
    """Bucket key of a revision of the list of encryption keys (JSON, fingerprints only)."""
    return f"{KEY_INDEX_PREFIX}{revision:06d}"


def key_report_key(worker: str) -> str:
    """Bucket key of the fingerprints that the worker of this identity has (JSON)."""
    return f"{KEY_REPORTS_PREFIX}{hashlib.sha256(worker.encode()).hexdigest()[:16]}"


def key_locks_prefix(subject: str) -> str:
    """Prefix of the lock markers (empty objects) that guard writes to a cluster's encrypted secrets."""
    return f"{BUCKET_PREFIX}/keys/locks/{subject}/"


def backup_folder(cluster: str) -> str:
    return f"{BACKUP_PREFIX}/{cluster}/"


def backup_date(cluster: str, key: str) -> str:
    """Return the date of the backup that this key belongs to; empty if it belongs to none."""
    date = key.removeprefix(backup_folder(cluster)).partition("/")[0]
    return date if key.startswith(backup_folder(cluster)) and re.fullmatch(BACKUP_DATE, date) else ""


def backup_index_key(cluster: str) -> str:
    """Bucket key of the list of a cluster's backups (JSON, no secrets)."""
    return f"{backup_folder(cluster)}index.json"


def signed_lists_prefix(cluster: str) -> str:
    """Prefix of the signed lists of a cluster's documents (JSON). A key's fingerprint follows."""
    return f"{backup_folder(cluster)}signed-"


def backup_drills_key(cluster: str) -> str:
    """Bucket key of the count of failed drills (JSON, no secrets)."""
    return f"{backup_folder(cluster)}drills.json"


def backup_key(cluster: str, date: str) -> str:
    """Bucket key of a snapshot; `date` is `yyyymmdd-HHMM`."""
    return f"{backup_folder(cluster)}{date}/snapshot.db"


def backup_entry_key(cluster: str, date: str) -> str:
    """Bucket key of the copy of a backup's index entry. A lost index is rebuilt from these copies."""
    return f"{backup_folder(cluster)}{date}/backup.json"


def backup_config_key(cluster: str, date: str) -> str:
    """Bucket key of the cluster's record as it was at the backup (JSON, no secrets)."""
    return f"{backup_folder(cluster)}{date}/cluster.json"


def backup_objects_key(cluster: str, date: str) -> str:
    """Bucket key of the cluster's MasterSet and NodePools as they were at the backup (JSON, no secrets)."""
    return f"{backup_folder(cluster)}{date}/objects.json"


def backup_secrets_key(cluster: str, date: str) -> str:
    """Bucket key of the cluster's encrypted secrets as they were at the backup."""
    return f"{backup_folder(cluster)}{date}/secrets.sealed"


def backup_lineage_key(cluster: str, date: str) -> str:
    """Bucket key of the snapshot's lineage, which tells the deltas that continue it (text, no secrets)."""
    return f"{backup_folder(cluster)}{date}/lineage"


def backup_claim_key(cluster: str, date: str) -> str:
    """Bucket key of the claim that reserves the date for one backup attempt (JSON, no secrets)."""
    return f"{backup_folder(cluster)}{date}/claim.json"


def backup_drill_log_key(cluster: str, date: str) -> str:
    """Bucket key of the log of the backup's latest drill (text, no secrets)."""
    return f"{backup_folder(cluster)}{date}/drill.log"


def backup_replay_failure_key(cluster: str, date: str) -> str:
    """Bucket key of the reason why a recovery could not replay the backup's deltas (JSON, no secrets)."""
    return f"{backup_folder(cluster)}{date}/replay-failure.log"


def backup_hold_key(cluster: str, date: str, user: str = "") -> str:
    """Bucket key of a marker that keeps a backup from deletion. user: e.g. `copy`; empty for a drill."""
    return f"{backup_folder(cluster)}{date}/hold{'-' if user else ''}{user}"


def backup_dump_key(cluster: str, date: str, token: str) -> str:
    """Bucket key of an encrypted dump of the backup's objects, which never outlives the backup."""
    return f"{backup_folder(cluster)}{date}/dump-{token}.enc"


def full_drills_key(cluster: str) -> str:
    """Bucket key of the result of the latest full drill (JSON, no secrets)."""
    return f"{backup_folder(cluster)}full-drills.json"


def sandbox_key(cluster: str, purpose: str) -> str:
    """Bucket key of the document that exists while a sandbox has a machine (JSON, no secrets)."""
    return f"{backup_folder(cluster)}sandbox-{purpose}.json"


def sandbox_workflow_id(cluster: str) -> str:
    """ID of the `Sandbox` workflow. There is one per cluster, so requests share its machine."""
    return f"{cluster}/sandbox"


def rehearsal_workflow_id(cluster: str) -> str:
    """ID of the `Rehearse` workflow. One runs at a time per cluster."""
    return f"{cluster}/rehearsal"


def full_drill_workflow_id(cluster: str) -> str:
    """ID of the `FullDrill` workflow. One runs at a time per cluster."""
    return f"{cluster}/full-drill"


def backup_workflow_id(cluster: str) -> str:
    """ID of the `Backup` workflow. There is one per cluster, so concurrent requests share one backup."""
    return f"{cluster}/backup"


def verify_workflow_id(cluster: str) -> str:
    """ID of the `VerifyBackup` workflow. One runs at a time per cluster, since it puts load on a master."""
    return f"{cluster}/verify"


def copy_workflow_id(cluster: str) -> str:
    """ID of the `CopyBackup` workflow. One runs at a time per cluster."""
    return f"{cluster}/copy"


def backup_schedule_id(cluster: str) -> str:
    return f"{cluster}/backup"


def recovery_workflow_id(cluster: str) -> str:
    """ID of the `Recover` workflow. One runs at a time per cluster."""
    return f"{cluster}/recover"


MAX_HOST_NAME_LENGTH = 63
"""The length of one DNS label. ECS accepts 64 characters (RunInstances, HostName)."""

_MAX_PART_LENGTH = 30


def machine_name(cluster: str, part: str, token: str = "") -> str:
    """Return a machine's name and host name: the cluster, `part` (e.g. its pool) and the start of `token`.

    Names of clusters and pools may be too long for a host name or contain consecutive hyphens, which ECS
    rejects. They are shortened, and the token makes the result unique.
    """
    tail = "-".join(filter(None, (_shorten(part, _MAX_PART_LENGTH), token[:8])))
    return f"{_shorten(cluster, MAX_HOST_NAME_LENGTH - len(tail) - 1)}-{tail}"


def _shorten(text: str, limit: int) -> str:
    """Cut the text to `limit`, collapse repeated hyphens and periods, and strip them from its ends."""
    return re.sub(r"([-.])[-.]+", r"\1", text)[:limit].strip("-.")


def endpoint_name(cluster: str) -> str:
    """Host name of the API server inside the cluster. Each machine resolves it from its hosts file."""
    return f"apiserver.{cluster}.wdrip"


def api_server(host: str) -> str:
    """URL of an API server, e.g. of the cluster's public endpoint."""
    return f"https://{host}:{API_PORT}"


def etcd_client_url(host: str) -> str:
    return f"https://{host}:2379"


def node_name(private_ip: str, instance_id: str) -> str:
    """Kubernetes node name of a machine, e.g. `192.168.0.77.i-bp12a2wcmbrd4383cai3`."""
    return f"{private_ip}.{instance_id}"


def provider_id(region: str, instance_id: str) -> str:
    """`spec.providerID` of a machine's Node, the form that Alibaba's cloud controller manager parses."""
    return f"{region}.{instance_id}"


def client_token(cluster_uid: str, step: str) -> str:
    """Return an idempotency token that is the same for every retry of a step.

    `cluster_uid` tells two clusters of the same name apart, `step` two calls for one cluster. The result
    is 40 lower-case hex digits: ECS and ROS allow 64 characters of `[A-Za-z0-9_-]`.
    """
    return hashlib.sha256(f"{cluster_uid}/{step}".encode()).hexdigest()[:40]
