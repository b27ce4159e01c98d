"""The steps of create and delete: names, words and deadlines.

The deadlines leave a slow region several times what Alibaba Cloud usually takes; they limit how long money is
spent on a create that will not succeed.
"""

from datetime import timedelta

from temporalio import workflow

with workflow.unsafe.imports_passed_through():
    from wdrip.models.cluster.requests import CreateRequest
    from wdrip.models.config.cluster import ClusterConfig
    from wdrip.models.config.optional_addon import enabled_addons
from workflows.common.progress import StepInfo


def _minutes(count: int) -> timedelta:
    return timedelta(minutes=count)


VALIDATE = StepInfo(
    "validate",
    "Check the configuration against the cloud",
    "the cloud's answers about credentials, region, zone, image, instance type, disk and package",
    # A person waits for this one; a throttled call succeeds again within a minute.
    _minutes(2),
    "the create is rejected",
)
REGISTER = StepInfo("register", "Write the index entry", "the bucket to accept the index entry", _minutes(5))
SECRETS = StepInfo("secrets", "Issue the cluster's secrets", "the sealed bundle to be stored", _minutes(5))
STACK = StepInfo(
    "infrastructure", "Create network and load balancer", "the ROS stack to be complete", _minutes(30)
)
MACHINE = StepInfo(
    "machine",
    "Start the first master",
    "the machine to run and its Cloud Assistant to answer",
    _minutes(15),
)
IDENTITY = StepInfo("identity", "Make the machine's key", "the machine's certificate", _minutes(5))
PACKAGE = StepInfo(
    "package", "Install the software package", "download, check and installation", _minutes(20)
)
ENDPOINT = StepInfo(
    "endpoint",
    "Put the machine behind the load balancer",
    "the ROS stack to take over the machine",
    _minutes(15),
)
HANDOVER = StepInfo(
    "handover", "Hand the secrets to the machine", "the machine to decrypt its secrets", _minutes(5)
)
ETCD = StepInfo("etcd", "Start etcd with TLS", "etcd to be healthy", _minutes(10))
CONTROL_PLANE = StepInfo(
    "control-plane", "Start the control plane", "kubeadm init and the API server's health", _minutes(15)
)
POD_NETWORK = StepInfo(
    "pod-network", "Configure the pod network", "the node's pod range and its CNI configuration", _minutes(10)
)
READY = StepInfo(
    "ready",
    "Wait for a Ready node at the public endpoint",
    "the Node to be Ready, seen through the public endpoint",
    _minutes(10),
)
ADDONS = StepInfo(
    "addons",
    "Wait until the add-ons are Ready",
    "kube-proxy and, where the package has it, CoreDNS to run",
    _minutes(3),
)
OPTIONAL_ADDONS = StepInfo(
    "optional-addons",
    "Install the optional add-ons",
    "the API server to accept their objects",
    _minutes(5),
)
MANIFESTS = StepInfo(
    "manifests",
    "Apply the manifests of your add-ons",
    "the API server to accept every object",
    _minutes(5),
    "the create continues, and the index entry names what was not applied",
)
OBJECTS = StepInfo(
    "objects", "Define MasterSet and NodePool", "the API server to establish both kinds", _minutes(5)
)
SCHEDULE = StepInfo("backups", "Schedule the backups", "Temporal to accept the schedule", _minutes(5))
RECORD = StepInfo("record", "Record the endpoints", "the bucket to accept the index entry", _minutes(5))

INFRASTRUCTURE_STEPS = (STACK,)
FIRST_MASTER_STEPS = (MACHINE, IDENTITY, PACKAGE, ENDPOINT, HANDOVER, ETCD, CONTROL_PLANE, POD_NETWORK)
CREATE_STEPS = (
    VALIDATE,
    REGISTER,
    SECRETS,
    *INFRASTRUCTURE_STEPS,
    *FIRST_MASTER_STEPS,
    READY,
    ADDONS,
    OPTIONAL_ADDONS,
    MANIFESTS,
    OBJECTS,
    SCHEDULE,
    RECORD,
)


def first_master_steps(config: ClusterConfig) -> tuple[StepInfo, ...]:
    """Those of FIRST_MASTER_STEPS that this cluster needs."""
    return tuple(each for each in FIRST_MASTER_STEPS if config.network.is_ours or each is not POD_NETWORK)


def create_steps(request: CreateRequest) -> tuple[StepInfo, ...]:
    """Those of CREATE_STEPS that this create takes."""
    left_out = set() if request.manifests_reference else {MANIFESTS.name}
    if not enabled_addons(request.config.addons):
        left_out.add(OPTIONAL_ADDONS.name)
    if not request.config.network.is_ours:
        left_out |= {POD_NETWORK.name, READY.name, ADDONS.name}
    return tuple(each for each in CREATE_STEPS if each.name not in left_out)


_LEFT = "what remains is reported and the index entry stays, so that the delete can be repeated"
DELETE_SCHEDULE = StepInfo(
    "delete-schedule", "End the scheduled backups", "Temporal to delete the schedule", _minutes(5), _LEFT
)
DELETE_BACKUPS = StepInfo(
    "delete-backups", "Delete the backups", "the bucket to delete every object", _minutes(20), _LEFT
)
DELETE_MACHINES = StepInfo(
    "delete-machines", "Delete the machines", "every machine of the cluster to be gone", _minutes(20), _LEFT
)
DELETE_STACK = StepInfo(
    "delete-stack",
    "Delete network and load balancer",
    "the ROS stack to be gone",
    _minutes(30),
    _LEFT,
)
DELETE_SECRETS = StepInfo(
    "delete-secrets", "Delete the cluster's secrets", "the bucket to answer", _minutes(5), _LEFT
)
CONFIRM_GONE = StepInfo(
    "confirm",
    "Check that nothing billed remains",
    "the cloud's lists of machines and stacks",
    _minutes(5),
    _LEFT,
)
DELETE_ENTRY = StepInfo("delete-entry", "Remove the index entry", "the bucket to answer", _minutes(5), _LEFT)
MARK_DELETING = StepInfo(
    "mark-deleting", "Mark the cluster as being deleted", "the bucket to answer", _minutes(5), _LEFT
)
