"""The first format of continuous backup stays readable. Never edit `deltas.json`, a bucket in that format."""

import base64
import json
from pathlib import Path

import pytest

from tests.contract import current
from tests.contract.releases import CLUSTER, DOCUMENTS, UID
from tests.recorded import RecordedCluster, at

OBJECTS = json.loads(Path(__file__).with_name("deltas.json").read_text())


@pytest.fixture
def cluster():
    cluster = RecordedCluster(name=CLUSTER, uid=UID, password="the key")
    for key, text in OBJECTS.items():
        cluster.bucket.put(key, base64.b64decode(text) if key.endswith(".delta") else text.encode())
    return cluster


def test_deltas_manifests_and_marks_of_damage_keep_their_meaning(cluster):
    store = cluster.store()
    (base,) = store.index.entries
    events = [(e.revision, e.received_at, e.key, e.value) for e in store.events(base.history, 100, 102)]
    assert events == [(101, at(1), b"/a", b"one"), (102, at(2), b"/a", None)]
    assert cluster.ranges() == [(0, 2)]
    assert [manifest.last_revision for manifest in store.list_manifests()] == [102]
    assert [span.first_revision for span in store.load().damaged] == [103]
    assert base.base_only and base.during_split and base.delta_proof.failed and not base.model_extra


def test_the_state_of_the_recorders_opens_whole():
    stored = OBJECTS[DOCUMENTS["recorder"].removeprefix("bucket/")]
    state = current.MODELS["recorder"].model_validate_json(stored)
    assert not state.model_extra and not state.credential.model_extra
    assert state.model_dump(mode="json") == json.loads(stored)
