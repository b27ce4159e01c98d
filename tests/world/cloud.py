"""A cloud below the activities: in-memory stand-ins for the typed clients, as strict as the real ones."""

import hashlib
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import cache
from pathlib import Path
from threading import Lock
from typing import Any, cast
from uuid import uuid4

from pydantic import SecretStr

from activities.support.clients import Clients
from tests.world.addons import addon_item, addon_pod_item
from tests.world.atomic import atomic_methods
from tests.world.commands import Pieces
from tests.world.plenty import Plenty
from wdrip.clients.ecs import EcsClient, Instance, MachineDisk
from wdrip.clients.ecs_assistant import CommandResult
from wdrip.clients.ecs_catalogue import Image, InstanceType, Zone
from wdrip.clients.errors import AlreadyExistsError, ImmutableError, NotFoundError, NothingToChangeError
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.stream import ClusterStream, StreamError, StreamProblem
from wdrip.clients.notifications.send import NotificationSettings
from wdrip.clients.oss import Bucket, BucketSettings, ObjectContent, ObjectInfo
from wdrip.clients.ros import RosClient, Stack, StackResource
from wdrip.errors import PermanentError
from wdrip.models.backup.index import SecondCopy
from wdrip.models.config.backup_policy import CopyTarget
from wdrip.models.config.config_file import Endpoints
from wdrip.models.config.provider import Provider
from wdrip.models.observation.cluster import NodeState
from wdrip.models.reconcile.members import Health
from wdrip.security import pki
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import generate_key_file

REGION = "cn-hangzhou"
ZONE = "cn-hangzhou-k"

_PIECES = Pieces()
_COMMANDS_LOCK = Lock()
"""An activity may send commands from several threads, and each must get its own invocation id."""


@dataclass
class MemoryBucket:
    """A bucket: `objects` by key; `deleted` in order."""

    name: str = "wdrip-index"
    objects: dict[str, bytes] = field(default_factory=dict)
    deleted: list[str] = field(default_factory=list)
    aborted: list[tuple[str, str]] = field(default_factory=list)
    """Key and id of each upload in parts that was aborted."""
    uploads: dict[str, dict[int, bytes]] = field(default_factory=dict)
    """Parts by number of each upload that is neither completed nor aborted, by its id."""

    acl: str = "private"
    immutable: set[str] = field(default_factory=set)
    """Keys that a retention policy protects."""

    def ensure(self) -> bool:
        return False

    def settings(self) -> BucketSettings:
        return BucketSettings(self.acl)

    def has_public_policy(self) -> bool:
        return False

    def blocks_public_access(self) -> bool:
        return False

    def get(self, key: str) -> bytes | None:
        return self.objects.get(key)

    def get_first(self, key: str) -> bytes | None:
        return self.get(key)

    def read(self, key: str, known: str = "") -> ObjectContent:
        content = self.objects.get(key)
        etag = "" if content is None else hashlib.sha256(content).hexdigest()
        return ObjectContent(etag, None if etag == known else content)

    def _require_changeable(self, key: str) -> None:
        if key in self.immutable:
            raise ImmutableError(f"FileImmutable: {key}")

    def put(self, key: str, content: bytes) -> str:
        self._require_changeable(key)
        self.objects[key] = content
        return hashlib.sha256(content).hexdigest()

    def create(self, key: str, content: bytes) -> bool:
        return self.objects.setdefault(key, content) is content

    def delete(self, key: str) -> None:
        self._require_changeable(key)
        self.objects.pop(key, None)
        self.deleted.append(key)

    def erase(self, key: str) -> None:
        self._require_changeable(key)
        self.objects.pop(key, None)

    def head(self, key: str) -> ObjectInfo | None:
        content = self.objects.get(key)
        if content is None:
            return None
        return ObjectInfo(key, len(content), datetime.now(UTC), hashlib.sha256(content).hexdigest())

    def list(self, prefix: str) -> Iterator[ObjectInfo]:
        found = (self.head(key) for key in sorted(self.objects) if key.startswith(prefix))
        return (item for item in found if item is not None)

    def list_after(self, prefix: str, after: str) -> Iterator[ObjectInfo]:
        return (item for item in self.list(prefix) if item.key > after)

    def begin_parts(self, key: str) -> str:
        upload_id = f"upload-{uuid4().hex}"
        self.uploads[upload_id] = {}
        return upload_id

    def presigned_part(self, key: str, upload_id: str, number: int, seconds: int) -> str:
        return f"http://100.118.0.1/{self.name}/{key}?partNumber={number}&uploadId={upload_id}"

    def complete_parts(self, key: str, upload_id: str, etags: Mapping[int, str]) -> None:
        parts = self.uploads.get(upload_id)
        if parts is None:
            raise NotFoundError(f"NoSuchUpload: {upload_id}")
        assert etags == {number: hashlib.md5(part).hexdigest() for number, part in parts.items()}
        self.objects[key] = b"".join(part for _, part in sorted(parts.items()))
        del self.uploads[upload_id]

    def abort_parts(self, key: str, upload_id: str) -> None:
        self.uploads.pop(upload_id, None)
        self.aborted.append((key, upload_id))

    def presigned_get(self, key: str, seconds: int, *, internal: bool = True) -> str:
        assert key in self.objects
        return f"http://100.118.0.1/{self.name}/{key}?Expires={seconds}"


@atomic_methods
@dataclass
class MemoryStacks:
    """ROS: a new stack reaches `outcome` after `looks` polls."""

    outputs: Mapping[str, Any]
    outcome: str = "CREATE_COMPLETE"
    looks: int = 2
    stacks: dict[str, Stack] = field(default_factory=dict)
    tokens: dict[str, str] = field(default_factory=dict)
    parameters: dict[str, dict[str, str]] = field(default_factory=dict)
    reasons: list[str] = field(default_factory=list)

    def create_stack(
        self,
        name: str,
        template: Mapping[str, Any],
        parameters: Mapping[str, str],
        client_token: str,
        tags: Mapping[str, str],
        resource_group_id: str | None = None,
    ) -> str:
        if client_token in self.tokens:
            return self.tokens[client_token]
        if self.find_stack(name):
            raise AlreadyExistsError(f"stack {name} exists")
        stack_id = str(uuid4())
        self.tokens[client_token] = stack_id
        self.stacks[stack_id] = Stack(stack_id, name, "CREATE_IN_PROGRESS", "", {}, tags)
        self.parameters[stack_id] = dict(parameters)
        return stack_id

    def stack(self, stack_id: str) -> Stack | None:
        stack = self.stacks.get(stack_id)
        if stack and stack.in_progress:
            self.looks -= 1
            if self.looks <= 0:
                status = {"UPDATE_IN_PROGRESS": "UPDATE_COMPLETE", "DELETE_IN_PROGRESS": "DELETE_COMPLETE"}
                stack = replace(stack, status=status.get(stack.status, self.outcome), outputs=self.outputs)
                self.stacks[stack_id] = stack
        return stack

    def find_stack(self, name: str) -> str | None:
        standing = (one for one in self.stacks.values() if not one.deleted and one.name == name)
        return next((one.stack_id for one in standing), None)

    def validate_template(self, template: Mapping[str, Any]) -> None:
        assert template["Resources"]

    def resources(self, stack_id: str) -> list[StackResource]:
        return []

    def failures(self, stack_id: str) -> list[str]:
        return self.reasons

    def update_parameters(
        self,
        stack_id: str,
        template: Mapping[str, Any],
        parameters: Mapping[str, str],
        client_token: str,
        may_replace: bool = False,
        tags: Mapping[str, str] | None = None,
    ) -> None:
        self.stacks[stack_id] = replace(self.stacks[stack_id], parameters=dict(parameters))
        if self.parameters[stack_id] == parameters:
            raise NothingToChangeError("NotSupported")
        self.parameters[stack_id] = dict(parameters)
        self.stacks[stack_id] = replace(self.stacks[stack_id], status="UPDATE_IN_PROGRESS")
        self.looks = 2

    def delete_stack(self, stack_id: str) -> None:
        self.stacks[stack_id] = replace(self.stacks[stack_id], status="DELETE_IN_PROGRESS")
        self.looks = 2


@atomic_methods
@dataclass
class MemorySecurityGroups:
    """The security groups outside stacks. Tests of their rules use the local cloud."""

    tags: dict[str, Mapping[str, str]] = field(default_factory=dict)

    def find(self, tags: Mapping[str, str]) -> dict[str, Mapping[str, str]]:
        return {group_id: own for group_id, own in self.tags.items() if tags.items() <= own.items()}

    def create(self, name: str, vpc_id: str, tags: Mapping[str, str], resource_group_id: str | None) -> str:
        self.tags[f"sg-{name}"] = tags
        return f"sg-{name}"

    def add_egress(self, group_id: str, rules: object) -> None:
        assert group_id in self.tags

    def delete(self, group_id: str) -> None:
        del self.tags[group_id]


@atomic_methods
@dataclass
class MemoryMachines:
    """ECS: machines that run at the second poll. Commands get `answers` in order; then all succeed."""

    answers: list[CommandResult] = field(default_factory=list)
    commands: list[tuple[str, str, str]] = field(default_factory=list)
    """Instance id, name and content of each command."""
    machines: dict[str, Instance] = field(default_factory=dict)
    security_groups: MemorySecurityGroups = field(default_factory=MemorySecurityGroups)
    tokens: dict[str, str] = field(default_factory=dict)
    images: dict[str, Image] = field(default_factory=dict)
    certificate: str = field(default_factory=cache(lambda: pki.new_ca("i-1").certificate))
    """What the machine shows as its own."""
    zone: Zone = field(
        default_factory=lambda: Zone(ZONE, frozenset({"ecs.c6.xlarge"}), frozenset({"cloud_essd"}))
    )

    def zones(self) -> list[Zone]:
        return [self.zone]

    def image(self, image_id: str) -> Image | None:
        return self.images.get(image_id)

    def instance_type(self, type_id: str) -> InstanceType | None:
        return InstanceType(type_id, 4, 8.0) if type_id == "ecs.c6.xlarge" else None

    def run_instance(self, *, client_token: str, tags: Mapping[str, str], **wanted: Any) -> str:
        if client_token not in self.tokens:
            instance_id = f"i-{len(self.tokens) + 1}"
            self.tokens[client_token] = instance_id
            self.machines[instance_id] = Instance(
                instance_id=instance_id,
                name=wanted["name"],
                status="Pending",
                private_ip="192.168.0.77",
                zone_id=wanted["zone_id"],
                type_id=wanted["type_id"],
                image_id=wanted["image_id"],
                vpc_id="vpc-1",
                tags=tags,
                created=None,
            )
        return self.tokens[client_token]

    def instance(self, instance_id: str) -> Instance | None:
        found = self.machines.get(instance_id)
        if found:
            self.machines[instance_id] = replace(found, status="Running")
        return found

    def instances(
        self, *, ids: Sequence[str] | None = None, tags: Mapping[str, str] | None = None
    ) -> list[Instance]:
        return [
            one
            for one in self.machines.values()
            if (ids is None or one.instance_id in ids) and (tags or {}).items() <= dict(one.tags).items()
        ]

    def own_disks(self, instance_id: str) -> list[MachineDisk]:
        return [MachineDisk(f"d-{instance_id}", "", 40, False, "")]

    def delete_instance(self, instance_id: str) -> None:
        self.machines.pop(instance_id, None)

    def system_events(self, instance_ids: Sequence[str]) -> list:
        return []

    def assistant_heartbeat(self, instance_id: str) -> None:
        return None

    def assistant_ready(self, instance_id: str) -> bool:
        return True

    def run_command(
        self, instance_id: str, content: str, *, name: str, timeout_seconds: int, client_token: str
    ) -> str:
        with _COMMANDS_LOCK:
            if (text := _PIECES.receive(content)) is None:
                return "t-piece"
            self.commands.append((instance_id, name, text))
            return f"t-{len(self.commands)}"

    def command_result(self, invocation_id: str, instance_id: str) -> CommandResult | None:
        if self.answers:
            return self.answers.pop(0)
        _, name, _ = self.commands[int(invocation_id.removeprefix("t-")) - 1]
        return answer(0, self.certificate if "identity" in name else "done")


def answer(exit_code: int | None, output: str = "", error_code: str = "", status: str = "") -> CommandResult:
    """A command's result."""
    status = status or ("Success" if exit_code == 0 else "Failed")
    return CommandResult("i-1", status, exit_code, output, 0, error_code, "")


@atomic_methods
@dataclass
class MemoryApi:
    """A cluster's API: CRDs and objects."""

    looks: list[NodeState | None] = field(default_factory=list)
    """What successive calls of `node` return; after them the Node is Ready."""
    definitions: list[str] = field(default_factory=list)
    objects: list[tuple[str, str]] = field(default_factory=list)
    managers: set[str] = field(default_factory=set)
    """The field managers under which objects were applied."""
    server: str = ""
    manages_pod_network: bool = True

    def check_health(self) -> None:
        return

    def node(self, name: str) -> NodeState | None:
        return self.looks.pop(0) if self.looks else NodeState(name=name, ready=Health.HEALTHY)

    def nodes(self) -> list[NodeState]:
        return [NodeState(name="n1", ready=Health.HEALTHY)]

    def node_pools(self) -> list[dict[str, Any]]:
        return []

    def list_volumes(self) -> list[dict[str, Any]]:
        return []

    def list_pods(self, *_: object, **__: object) -> list[dict[str, Any]]:
        return []

    def system_object(self, plural: str, name: str) -> dict[str, Any] | None:
        found = (item for item in self.list_system_objects(plural) if item["metadata"]["name"] == name)
        return next(found, None)

    def list_system_objects(self, plural: str) -> list[dict[str, Any]]:
        return [addon_item("kube-proxy")] if plural == "daemonsets" else []

    def list_system_pods(self) -> list[dict[str, Any]]:
        return [addon_pod_item("kube-proxy-1", "kube-proxy", "n1")]

    def apply_crd(self, definition: dict[str, Any]) -> None:
        self.definitions.append(definition["metadata"]["name"])

    def is_established(self, definition: str) -> bool:
        return definition in self.definitions

    def apply(self, manifest: dict[str, Any], manager: str = "wdrip") -> None:
        """Objects whose kind nobody defined are absent, those named `bad` rejected."""
        kind, name = manifest["kind"], manifest["metadata"]["name"]
        if name == "bad":
            raise PermanentError("it is invalid")
        if kind == "Custom" and ("CustomResourceDefinition", "customs") not in self.objects:
            raise NotFoundError("no kind Custom")
        self.objects.append((kind, name))
        self.managers.add(manager)

    def create_if_missing(self, plural: str, manifest: dict[str, Any]) -> None:
        self.objects.append((plural, manifest["metadata"]["name"]))


@dataclass
class MemoryCloud:
    """All clients of one provider; `clients()` is what activities take."""

    folder: Path
    """Where the encryption key lies."""
    outputs: Mapping[str, Any] = field(
        default_factory=lambda: {
            "VpcId": "vpc-1",
            "VSwitchIds": {ZONE: "vsw-1"},
            "SecurityGroupId": "sg-1",
            "LoadBalancerId": "lb-1",
            "PublicEndpoint": "127.47.0.1",
            "PrivateEndpoint": "192.168.0.75",
            "MasterRole": "c-master-role",
            "WorkerRole": "c-worker-role",
        }
    )

    def __post_init__(self) -> None:
        generate_key_file(self.folder / "encryption.key")
        self.copies = MemoryBucket("wdrip-copies")
        self.oss, self.machines, self.api = MemoryBucket(), MemoryMachines(), MemoryApi()
        self.stacks = MemoryStacks(self.outputs)

    def clients(self) -> Clients:
        return self

    def installation(self) -> str:
        return "default at temporal.test:7233"

    def notifications(self) -> NotificationSettings:
        return NotificationSettings()

    def provider(self, key: str) -> Provider:
        return Provider(
            key=key,
            access_key_id="LTAI-test",
            access_key_secret=SecretStr("the-access-key-secret"),
            bucket=self.oss.name,
            region=REGION,
            endpoints=Endpoints(),
            encryption_key_file=self.folder / "encryption.key",
            version_policy="nearest",
        )

    def ecs(self, key: str) -> EcsClient:
        return cast(EcsClient, self.machines)

    def ros(self, key: str) -> RosClient:
        return cast(RosClient, self.stacks)

    def offers(self, key: str) -> Any:
        return Plenty()

    account = slb = vpc = offers

    def bucket(self, key: str) -> Bucket:
        return cast(Bucket, self.oss)

    def second_bucket(self, key: str, place: SecondCopy | CopyTarget) -> Bucket:
        return cast(Bucket, self.copies)

    @contextmanager
    def cluster(self, server: str, bundle: SecretsBundle) -> Iterator[ClusterApi]:
        self.api.server = server
        yield cast(ClusterApi, self.api)

    @asynccontextmanager
    async def stream(self, server: str, bundle: SecretsBundle) -> AsyncIterator[ClusterStream]:
        """Nothing in memory sends events: as if the API server were away."""
        raise StreamError(StreamProblem.UNREACHABLE, "the cloud in memory has no streams")
        yield
