"""The machines that a release has launched are up to date for this code.

Each expected digest is what that release's own code computes. Never update one.
"""

import json
from pathlib import Path

import pytest
import yaml

from tests.contract.releases import DOCUMENTS, RELEASED
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.cluster.digests import master_digest, pool_digest, worker_digest
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import NodePoolState

DISK = {"size": "40G", "type": "cloud_essd"}
ENCRYPTED = {**DISK, "performanceLevel": "PL0", "encrypted": True, "kmsKeyId": "key-hzz1a2b3c4d"}

CONFIGS = {
    "guide": {},
    "etcd disk": {"iaas": {"etcdDisk": DISK}},
    "encrypted": {"iaas": {"disk": ENCRYPTED, "etcdDisk": ENCRYPTED}, "kubernetes": {"encryptSecrets": True}},
    "machine": {"iaas": {"metadataTokens": "required", "keyPairName": "ops", "securityGroupIds": ["sg-1"]}},
    "kubelet": {"kubernetes": {"reserveResources": True, "kubelet": {"maxPods": 64}}},
    "API server": {
        "kubernetes": {
            "apiServer": {"extraArgs": {"v": "2"}},
            "oidc": {"issuerUrl": "https://login.example.com", "clientId": "prod"},
            "auditPolicy": {
                "apiVersion": "audit.k8s.io/v1",
                "kind": "Policy",
                "rules": [{"level": "Metadata"}],
            },
        }
    },
    "set-up": {"nodeSetup": {"all": {"revision": "0123-2"}}},
}
"""What each configuration adds to the guide's."""

POOLS = {
    "plain": {"infra": {"desiredCapacity": 2, "cpu": 4, "memory": 8}},
    "disks": {
        "infra": {
            "desiredCapacity": 1,
            "disk": {**DISK, "size": "40GiB"},
            "dataDisks": [
                {**DISK, "size": "1Ti", "mountPath": "/mnt"},
                {**ENCRYPTED, "containerStorage": True},
            ],
        }
    },
    "spot": {"infra": {"spot": {}}, "autoscaling": {"min": 0, "max": 3}, "strategy": {}},
    "others": {
        "infra": {"desiredCapacity": 1, "instanceType": "ecs.c6.xlarge", "spot": {"priceLimit": 0.5}},
        "labels": {"team": "a"},
        "taints": [{"key": "gpu", "effect": "NoSchedule"}],
        "kubeletArguments": {"max-pods": "64"},
        "setup": "gpu",
        "drain": {"deleteLocalVolumes": True, "workloadTimeoutSeconds": 0, "ignoreBudgets": ["a/b"]},
        "deletionProtection": True,
    },
}


def read_record(release):
    return json.loads((RELEASED / release / DOCUMENTS["record"]).read_text())


def digest_record(stored):
    record = ClusterRecord.model_validate(stored)
    return master_digest(record), worker_digest(record)


def digest_config(name):
    config = yaml.safe_load(Path(__file__).with_name("config.yaml").read_text())
    config |= {key: config.get(key, {}) | added for key, added in CONFIGS[name].items()}
    return digest_record(read_record("07-0.6.0-e93c2dc") | {"config": config, "transition": None})


def digest_pool(name):
    spec = NodePoolSpec.read(POOLS[name])
    return pool_digest(spec), NodePoolState(name="pool", desired=1, spec=spec).spec_digest


@pytest.mark.parametrize(
    ("release", "masters", "workers"),
    [
        (
            "06-0.5.0-90b5f5c",
            "f6bfd0cd54b888e30e64-2fe8e35c78-562786dfb9-ed59c02d86",
            "bdd5ef1bb3b3a8361571-2fe8e35c78-562786dfb9-d3fa90dfa4",
        ),
        (
            "07-0.6.0-e93c2dc",
            "f6bfd0cd54rb888e30e64-2fe8e35c78-562786dfb9-ed59c02d86",
            "bdd5ef1bb3rb3a8361571-2fe8e35c78-562786dfb9-d3fa90dfa4",
        ),
    ],
)
def test_the_record_of_a_release_has_the_digests_that_it_computed(release, masters, workers):
    assert digest_record(read_record(release)) == (masters, workers)


@pytest.mark.parametrize(
    ("name", "masters", "workers"),
    [
        (
            "guide",
            "f6bfd0cd5434f86fe005-a02eb6570a-db48290df1-55567f4c5f",
            "bdd5ef1bb344136fa355-a02eb6570a-db48290df1-113ebad50e",
        ),
        (
            "etcd disk",
            "f6bfd0cd5434f86fe005-a02eb6570a-db48290df1-e03ae63766",
            "bdd5ef1bb344136fa355-a02eb6570a-db48290df1-113ebad50e",
        ),
        (
            "encrypted",
            "f6bfd0cd540af7b17614-a02eb6570a-b76bacf997-2f3a3b92e2",
            "bdd5ef1bb344136fa355-a02eb6570a-b76bacf997-113ebad50e",
        ),
        (
            "machine",
            "f6bfd0cd5434f86fe005-a02eb6570a-db48290df1-fed01b2e26",
            "bdd5ef1bb344136fa355-a02eb6570a-db48290df1-fed3991431",
        ),
        (
            "kubelet",
            "f6bfd0cd54r16ac3150e6-a02eb6570a-db48290df1-55567f4c5f",
            "bdd5ef1bb3r9dd9b08cbe-a02eb6570a-db48290df1-113ebad50e",
        ),
        (
            "API server",
            "f6bfd0cd54d43a7552f0-a02eb6570a-db48290df1-55567f4c5f",
            "bdd5ef1bb344136fa355-a02eb6570a-db48290df1-113ebad50e",
        ),
        (
            "set-up",
            "f6bfd0cd540975ced13f-a02eb6570a-db48290df1-55567f4c5f",
            "bdd5ef1bb34843f6081d-a02eb6570a-db48290df1-113ebad50e",
        ),
    ],
)
def test_a_stored_configuration_has_the_digests_that_0_6_0_computed(name, masters, workers):
    assert digest_config(name) == (masters, workers)


@pytest.mark.parametrize(
    ("name", "machines", "spec"),
    [
        ("plain", "1699ba3e80", "4f1e976f75a135d1"),
        ("disks", "eece561058", "150a01359aa6ed38"),
        ("spot", "a70911fd76", "78337df1fc0dce02"),
        ("others", "3559dd368b", "373ab6ccbd3bf8c3"),
    ],
)
def test_a_pool_has_the_digests_that_0_6_0_computed(name, machines, spec):
    """Another digest of the spec would count as an edit, which resumes a rollout that has stalled."""
    assert digest_pool(name) == (machines, spec)
