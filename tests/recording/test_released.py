"""The recorder and the deltas of 0.5.0, together with today's."""

import json
import subprocess
from unittest.mock import patch

import pytest

from tests.contract.record import run_python
from tests.contract.releases import unpack
from tests.localcloud.running import wait_until
from tests.recording import rules
from tests.recording.cluster import HEARTBEAT_SECONDS, UPLOAD_SECONDS, recorded_cluster
from tests.recording.truth import COUNTER
from wdrip.nodes import recorder_operations
from wdrip.nodes.launcher import NodeOperation
from wdrip.store.deltas import decode_lineage

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(900)]

_RENDER = f"""
from wdrip.nodes.recorder_operations import install_recorder
print(install_recorder({UPLOAD_SECONDS}, {HEARTBEAT_SECONDS}).script)
"""
_DECODE = """
import json, sys
from wdrip.models.backup.deltas import Delta
from wdrip.store.deltas import decode_delta
key, content, password = json.load(sys.stdin)
for event in decode_delta(Delta.parse(key, 0, None), bytes.fromhex(content), password):
    print(event.revision, event.key.decode(), (event.value or b"").hex())
"""


def test_a_backup_updates_the_recorder_and_each_version_reads_the_others_deltas(
    tmp_path, tmp_path_factory, programs, bundle
):
    released = unpack("90b5f5c8", tmp_path_factory.mktemp("released"))

    def run_released(program, given=None):
        return run_python(
            released, "-c", program, input=json.dumps(given), stdout=subprocess.PIPE, check=True
        ).stdout

    def find_delta(write):
        deltas = rules.list_all_deltas(cluster)
        delta = next(one for one in deltas if one.first_revision <= write.revision <= one.last_revision)
        return delta.key, cluster.bucket.get(delta.key)

    old_installation = NodeOperation("install-recorder", run_released(_RENDER), caches_success=False)
    with recorded_cluster(tmp_path, programs, bundle, size=1) as cluster:
        with patch.object(recorder_operations, "install_recorder", lambda: old_installation):
            first = cluster.back_up()
        old_write = rules.await_recording(cluster)
        cluster.back_up()
        new_write = rules.await_recording(cluster)

        assert not decode_lineage(find_delta(old_write)[1], cluster.password)
        key, content = find_delta(new_write)
        assert decode_lineage(content, cluster.password)
        events = run_released(_DECODE, [key, content.hex(), cluster.password]).splitlines()
        assert f"{new_write.revision} {COUNTER.decode()} {new_write.puts[COUNTER].hex()}" in events
        assert wait_until(
            lambda: cluster.open_timeline().resolve_newest(first).revision >= new_write.revision
        )
        store = cluster.open_timeline()
        rules.check_state(cluster, store, store.resolve_newest(first))
