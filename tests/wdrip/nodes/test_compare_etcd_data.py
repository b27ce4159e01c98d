"""Hashes of real etcd members: equal for equal data, and found to differ otherwise."""

from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.wdrip.nodes.etcd_machine import EtcdMachine
from wdrip import names
from wdrip.nodes.etcd_operations import compare_etcd_data
from wdrip.nodes.reports import read_hashes
from wdrip.planning.etcd.consistency import find_differing_members
from wdrip.security.bundle import SecretsBundle

# It needs the software package.
pytestmark = pytest.mark.machines


def test_other_data_has_another_hash(
    tmp_path_factory: pytest.TempPathFactory, programs: Path, bundle: SecretsBundle
) -> None:
    with ExitStack() as stack:
        machines = [
            stack.enter_context(closing(EtcdMachine(tmp_path_factory.mktemp(name), programs, bundle)))
            for name in "abc"
        ]
        for machine in machines:
            machine.start_etcd()
        urls = [names.etcd_client_url(machine.ip) for machine in machines]

        def different() -> int:
            result = machines[0].launch(compare_etcd_data(urls))
            assert result.code == 0, result.output
            hashes = read_hashes(result.output)
            assert hashes is not None
            assert len(hashes) == 3
            return len(find_differing_members(hashes))

        assert different() == 0
        # The next revision of all three, so that only the value differs.
        for machine, value in zip(machines, ("right", "right", "wrong"), strict=True):
            machine.etcdctl("put", "/registry/pods/p1", value)
        assert different() == 1
