"""A local cloud without machines, for the real activities and clients."""

from collections.abc import Iterator
from types import SimpleNamespace
from uuid import uuid4

import pytest

from activities.create.infrastructure import Infrastructure
from activities.delete import teardown
from activities.support.clients import ConfiguredClients
from localcloud.core.account_resources import KmsService, ResourceManagerService
from localcloud.core.config import Config, InstanceType
from localcloud.ecs.service import EcsService
from localcloud.network.backend import Network
from localcloud.network.slb_service import SlbService
from localcloud.network.vpc_service import VpcService
from localcloud.ram.backend import Ram
from localcloud.ros.service import RosService
from localcloud.sts.service import StsService
from starters.local.access import write_access
from tests.activities.create.on_local_cloud import NEW_TYPE
from tests.existing_vpc import ExistingVpc
from tests.localcloud.ecs.cloud import small_config
from tests.localcloud.ecs.runtime import InMemoryRuntime
from tests.localcloud.ros.fabric import InMemoryFabric
from tests.localcloud.running import running_cloud
from tests.world.networks import config_with
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.provider import WdripConfig


@pytest.fixture(scope="module")
def local(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SimpleNamespace]:
    home, fabric = tmp_path_factory.mktemp("networks"), InMemoryFabric()

    def services(context):
        network = Network(context, fabric)
        ecs, ros = EcsService(context, network, InMemoryRuntime()), RosService(context, network, Ram(context))
        return [
            ecs,
            VpcService(context, network),
            SlbService(context, network),
            ros,
            StsService(context),
            KmsService(context),
            ResourceManagerService(context),
        ]

    types = (*Config().instance_types, InstanceType(id=NEW_TYPE, cores=2, memory_gib=8))
    with running_cloud(home / "cloud", services, small_config(instance_types=types)) as cloud:
        write_access(home / "config", "local", home / "cloud", "127.0.0.1:1", home / "key")
        environment = {"WDRIP_CONFIG": str(home / "config")}
        provider, clients = WdripConfig.load(environment).provider(), ConfiguredClients(environment)
        clients.bucket(provider.key).ensure()
        yield SimpleNamespace(
            admin=cloud.admin,
            store=cloud.context.store,
            fabric=fabric,
            provider=provider,
            clients=clients,
            home=home,
        )


@pytest.fixture
def _short_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("activities.support.waiting.FIRST_INTERVAL", 0.05)
    monkeypatch.setattr(teardown, "RETRY_PAUSES", (0, 0))
    for module in ("support.load_balancer", "create.api_access"):
        monkeypatch.setattr(f"activities.{module}.pause", lambda _: None, raising=False)


@pytest.fixture(scope="module")
def company(local) -> ExistingVpc:
    return ExistingVpc.create(local.provider, secondary=["172.30.0.0/16"])


@pytest.fixture
def create(local, run, record, _short_waits):
    """Create the stack of a cluster with these settings, and return its record."""

    def create(prefix="c", **sections) -> ClusterRecord:
        name, infrastructure = f"{prefix}{uuid4().hex[:8]}", Infrastructure(local.clients)
        config = config_with(name, **sections)
        new = record.model_copy(
            update={"name": name, "uid": uuid4().hex, "provider": local.provider.key, "config": config}
        )
        new.stack_id = run(infrastructure.create_stack, new)
        outputs = run(infrastructure.await_stack, new)
        new.vpc_id, new.security_group_id = outputs.vpc_id, outputs.security_group_id
        return new

    return create
