"""The steps of a create: their names, titles and deadlines.

A deadline is several times what Alibaba Cloud usually takes. It limits how long a failing create costs money.
"""

from datetime import timedelta

from temporalio import workflow

with workflow.unsafe.imports_passed_through():
    from wdrip.models.cluster.requests import CreateRequest
    from wdrip.models.config.cluster import ClusterConfig
    from wdrip.models.config.optional_addon import enabled_addons
from workflows.common.progress import StepInfo

_ROLLED_BACK = "the create fails and its resources are removed"


def _step(name: str, title: str, waiting_for: str, minutes: int, then: str = _ROLLED_BACK) -> StepInfo:
    return StepInfo(name, title, waiting_for, timedelta(minutes=minutes), then)


VALIDATE = _step(
    "validate",
    "Check the configuration against the cloud",
    "the cloud's answers about credentials, region, zone, image, instance type, disk and package",
    # The user is waiting for this one. A throttled call succeeds again within a minute.
    2,
    "the create is rejected",
)
REGISTER = _step("register", "Write the index entry", "the bucket to accept the index entry", 5)
SECRETS = _step("secrets", "Issue the cluster's secrets", "the encrypted secrets to be stored", 5)
STACK = _step("infrastructure", "Create network and load balancer", "the ROS stack to be complete", 30)
PRIVATE_ENDPOINT = _step(
    "private-endpoint", "Check the private endpoint", "the load balancer to answer the Temporal worker", 1
)
MACHINE = _step(
    "machine", "Start the first master", "the machine to run and its Cloud Assistant to answer", 15
)
IDENTITY = _step("identity", "Generate the machine's key", "the machine's certificate", 5)
PACKAGE = _step("package", "Install the software package", "download, check and installation", 20)
ENDPOINT = _step("endpoint", "Put the machine behind the load balancer", "the ROS stack to be updated", 15)
HANDOVER = _step("handover", "Send the secrets to the machine", "the machine to decrypt its secrets", 5)
ETCD = _step("etcd", "Start etcd with TLS", "etcd to be healthy", 10)
CONTROL_PLANE = _step(
    "control-plane", "Start the control plane", "kubeadm init and the API server's health", 15
)
POD_NETWORK = _step(
    "pod-network", "Configure the pod network", "the node's pod range and its CNI configuration", 10
)
API_ACCESS = _step(
    "api-access", "Check access to the API server", "the API server to answer the Temporal worker", 2
)
READY = _step(
    "ready",
    "Wait for a Ready node",
    "the Node to be Ready, seen through the load balancer",
    10,
)
ADDONS = _step(
    "addons",
    "Wait until the add-ons are Ready",
    "kube-proxy and, where the package has it, CoreDNS to run",
    3,
)
OPTIONAL_ADDONS = _step(
    "optional-addons", "Install the optional add-ons", "the API server to accept their objects", 5
)
MANIFESTS = _step(
    "manifests",
    "Apply the manifests of your add-ons",
    "the API server to accept every object",
    5,
    "the cluster stays, and the command and the status name what was not applied",
)
OBJECTS = _step("objects", "Define MasterSet and NodePool", "the API server to establish both CRDs", 5)
SCHEDULE = _step("backups", "Schedule the backups", "Temporal to accept the schedule", 5)
RECORD = _step("record", "Record the endpoints", "the bucket to accept the index entry", 5)

FIRST_MASTER_STEPS = (MACHINE, IDENTITY, PACKAGE, ENDPOINT, HANDOVER, ETCD, CONTROL_PLANE, POD_NETWORK)
_FINAL_STEPS = (API_ACCESS, READY, ADDONS, OPTIONAL_ADDONS, MANIFESTS, OBJECTS, SCHEDULE, RECORD)
CREATE_STEPS = (VALIDATE, REGISTER, SECRETS, STACK, PRIVATE_ENDPOINT, *FIRST_MASTER_STEPS, *_FINAL_STEPS)


def list_first_master_steps(config: ClusterConfig) -> tuple[StepInfo, ...]:
    return tuple(step for step in FIRST_MASTER_STEPS if config.network.is_ours or step is not POD_NETWORK)


def list_create_steps(request: CreateRequest) -> tuple[StepInfo, ...]:
    skipped = set() if request.manifests_reference or request.manifests else {MANIFESTS}
    if not enabled_addons(request.config.addons):
        skipped.add(OPTIONAL_ADDONS)
    if not request.config.network.is_ours:
        skipped |= {POD_NETWORK, READY, ADDONS}
    if request.config.api_endpoint.public:
        skipped.add(PRIVATE_ENDPOINT)
    if not request.config.api_endpoint.is_restricted:
        skipped.add(API_ACCESS)
    return tuple(step for step in CREATE_STEPS if step not in skipped)
