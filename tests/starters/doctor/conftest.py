"""A company's first day: a RAM user with the least policy, a local cloud, Temporal and a simulated worker."""

import copy
import json
from uuid import uuid4

import pytest
import yaml

from localcloud.core.account_resources import KmsService, ResourceManagerService
from localcloud.core.config import Config, InstanceType, Limits, Region
from localcloud.ecs.service import EcsService
from localcloud.network.backend import Network
from localcloud.network.slb_service import SlbService
from localcloud.network.vpc_service import VpcService
from localcloud.ram.backend import Ram
from localcloud.ros.service import RosService
from localcloud.sts.service import StsService
from starters import doctor
from tests.credential_server import loopback_only
from tests.localcloud.ecs.cloud import small_config
from tests.localcloud.ecs.runtime import InMemoryRuntime
from tests.localcloud.ros.fabric import InMemoryFabric
from tests.localcloud.running import STRANGER, running_cloud
from tests.source_server import serving_sources
from tests.starters.conftest import Backend
from tests.world.examples import example_yaml
from tests.world.stocked import PACKAGE, sign
from tests.world.world import World
from wdrip import names
from wdrip.clients.credentials.policy import least_policy
from wdrip.clients.oss import Bucket
from wdrip.models.config.provider import WdripConfig
from wdrip.models.package import PackageIndex
from wdrip.store.keys.master_key import ensure_key

SOLD_OUT, ARM = "ecs.c6.2xlarge", "ecs.g8y.large"
NO_NAT, NO_CLB = "cn-hangzhou-b", "cn-hangzhou-g"


class Account:
    def __init__(self, cloud, temporal, home, capsys):
        self.cloud, self.admin, self.home, self.capsys = cloud, cloud.admin, home, capsys
        self.temporal, self.name = temporal, f"c-{uuid4().hex[:12]}"
        self.configure()

    def configure(self, bucket="", without=(), policy=None, **value):
        """Write ~/.wdrip/config for a user who has the least policy, `without` these actions."""
        bucket = bucket or self.name
        policy = copy.deepcopy(policy or least_policy([bucket]))
        for statement in policy["Statement"]:
            statement["Action"] = [action for action in statement["Action"] if action not in without]
        key = self.admin.add_user("sre", policy)
        value = {
            "accessKeyId": key["AccessKeyId"],
            "accessKeySecret": key["AccessKeySecret"],
            "bucketName": bucket,
            "region": "cn-hangzhou",
            "encryptionKeyFile": str(self.home / "encryption.key"),
            "endpoints": {name: self.cloud.access.endpoints[name] for name in ("ecs", "ros", "oss")},
            **value,
        }
        document = {
            "current-context": "acme",
            "contexts": [{"name": "acme", "context": {"provider-key": "alibaba.acme"}}],
            "providers": [{"name": "alibaba.acme", "provider": {"name": "alibaba", "value": value}}],
            "temporal": {"address": self.temporal},
        }
        (self.home / "config").write_text(yaml.safe_dump(document))
        (self.home / "config").chmod(0o600)

    @property
    def provider(self):
        return WdripConfig.load().provider()

    @property
    def bucket(self):
        return Bucket(self.provider)

    def prepare(self):
        """Make the bucket, the key and a package."""
        self.bucket.ensure()
        ensure_key(self.provider, self.bucket, lambda _: None)
        self.bucket.put(names.PACKAGE_INDEX_KEY, PackageIndex(packages=[PACKAGE]).model_dump_json().encode())
        sign(self.provider, self.bucket, PACKAGE)

    def file(self, **sections):
        """Write the example's config.yaml, with these keys added to its sections."""
        document = yaml.safe_load(example_yaml(self.name, "abcdef.0123456789abcdef"))
        for section, keys in sections.items():
            document[section] = document.get(section, {}) | keys
        (self.home / "config.yaml").write_text(yaml.safe_dump(document))
        return str(self.home / "config.yaml")

    def check(self, *arguments, fails):
        """Run the doctor, assert that exactly the checks `fails` fail, and return all by name."""
        self.capsys.readouterr()
        code = doctor.main([*arguments, "-o", "json"])
        checks = {item["name"]: item for item in json.loads(self.capsys.readouterr().out)["items"]}
        failed = {name: check for name, check in checks.items() if check["status"] == "Failed"}
        assert list(failed) == fails, checks
        assert all(check["remedy"] for check in failed.values()), failed
        assert code == (1 if fails else 0)
        return checks


@pytest.fixture(scope="package")
def _services(tmp_path_factory):
    def services(context):
        network = Network(context, InMemoryFabric())
        ecs, ros = EcsService(context, network, InMemoryRuntime()), RosService(context, network, Ram(context))
        return [
            ecs,
            ros,
            VpcService(context, network),
            SlbService(context, network),
            StsService(context),
            KmsService(context),
            ResourceManagerService(context),
        ]

    types = (*Config().instance_types, InstanceType(id=ARM, cores=2, memory_gib=8, architecture="ARM"))
    first, *others = Config().regions
    region = Region(id=first.id, zones=first.zones, zones_without_nat=(NO_NAT,), zones_without_clb=(NO_CLB,))
    config = small_config(
        regions=(region, *others),
        accounts=(STRANGER,),
        instance_types=types,
        limits=Limits(stock={SOLD_OUT: 0}),
    )
    with (
        running_cloud(tmp_path_factory.mktemp("cloud"), services, config) as cloud,
        Backend() as backend,
        backend.worker("wdrip-first-day", World()),
    ):
        yield cloud, backend


@pytest.fixture
def account(_services, tmp_path, monkeypatch, capsys):
    cloud, backend = _services
    for variable in ("WDRIP_CONTEXT", "TEMPORAL_ADDRESS", "TEMPORAL_NAMESPACE"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setenv("WDRIP_CONFIG", str(tmp_path / "config"))
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(names, "TASK_QUEUE", "wdrip-first-day")
    monkeypatch.setattr("starters.client.price.DEADLINE_SECONDS", 120)
    monkeypatch.setattr("starters.client.doctor.sources.DEADLINE_SECONDS", 120)
    cloud.admin.set_account()
    cloud.admin.clear_faults()
    with loopback_only(), serving_sources() as sources:
        for variable, value in sources.environment.items():
            monkeypatch.setenv(variable, value)
        yield Account(cloud, backend.address, tmp_path, capsys)
