"""A cluster is created from a configuration that does not fit into one command of Cloud Assistant."""

import random
from collections import Counter

import pytest
import yaml

from tests.e2e.conftest import ExampleConfig
from tests.e2e.stack import Stack

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(900)]


def test_a_long_configuration_reaches_the_master(
    stack: Stack, example_config: ExampleConfig, name: str
) -> None:
    noise = random.Random(1)
    sans = [f"{noise.randbytes(28).hex()}.example.com" for _ in range(330)]
    file = example_config.write(name)
    file.write_text(yaml.safe_dump(yaml.safe_load(file.read_text()) | {"sans": sans}))
    kubeconfig, before = file.with_name("kubeconfig"), len(stack.admin.calls("ecs", "RunCommand"))

    stack.wdrip("create", "--wait", "--config", str(file))
    try:
        sent = Counter(call["params"]["Name"] for call in stack.admin.calls("ecs", "RunCommand")[before:])
        assert sent["init-control-plane-piece"]
        stack.wdrip("get", "-r", "kubeconfig", "-n", name, "-w", str(kubeconfig))
        stored = stack.kubectl(kubeconfig, "get", "-n", "kube-system", "configmap/kubeadm-config", "-oyaml")
        assert all(san in stored for san in sans)
    finally:
        stack.wdrip("delete", "-n", name, "--yes", "--wait")
