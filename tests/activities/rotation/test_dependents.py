"""What a pass and a plan find that depends on the credentials which a rotation retires."""

import base64
import hashlib
import json
import subprocess
from datetime import UTC, datetime, timedelta
from itertools import repeat

import pytest

from activities.observation.dependents import DependentSearch, observe_dependents
from activities.rotation.plan import plan_rotation_request
from starters.view.change import format_plan
from tests.activities.observation.observed_cluster import cloud, observe_once, record
from tests.activities.scripted import node_item
from tests.activities.step_helpers import worker
from tests.wdrip.security.generations import bundle_when
from wdrip import names
from wdrip.clients.kubernetes.objects.tokens import read_ca_before, token_key_id
from wdrip.errors import InvalidInput, TemporaryError
from wdrip.models.change_state.rotation import Rotation, RotationAction, RotationPhase, Trust
from wdrip.models.reconcile.dependents import NameList
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.change.plan import with_plan_digest
from wdrip.security.encryption import encrypt_object, load_key
from wdrip.security.public_facts import service_account_key_id

__all__ = ["cloud", "record"]

PUBLISHED = datetime.now(UTC) + timedelta(days=1)
"""After the creation of every machine."""
MINUTE = timedelta(minutes=1)
VOLUME = {"name": "api", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}}


def secret(name: str, key_id: str) -> dict:
    header = base64.urlsafe_b64encode(json.dumps({"alg": "RS256", "kid": key_id}).encode()).rstrip(b"=")
    token = base64.b64encode(header + b".claims.signature").decode()
    return {"metadata": {"namespace": "ci", "name": name}, "data": {"token": token}}


def pod(name="old", minutes=-1, volume=VOLUME, state="running", key="containerStatuses") -> dict:
    status = {key: [{"state": {state: {"startedAt": (PUBLISHED + minutes * MINUTE).isoformat()}}}]}
    return {"metadata": {"namespace": "shop", "name": name}, "spec": {"volumes": [volume]}, "status": status}


def store_bundle(cloud, record, state: str) -> None:
    key = names.secrets_key(record.name)
    cloud.oss.objects[key] = encrypt_object(bundle_when(state).to_bytes(), load_key(cloud.provider("")), key)


def fail():
    raise TemporaryError("no answer")


@pytest.fixture
def waiting(cloud, record):
    store_bundle(cloud, record, "issuing")
    new, old = map(service_account_key_id, bundle_when("issuing").trusted)
    cloud.api.token_secrets = [secret("old", old), secret("new", new), secret("invalid", "another key")]
    cloud.api.pod_pages = lambda: [{"items": [pod()]}, {"items": [pod("new", 1)]}]
    times = dict.fromkeys(("since", "settled", "published"), PUBLISHED)
    trust = Trust(serial=2, issuer=2, other=1)
    rotation = Rotation(phase=RotationPhase.WAITING, old=1, new=2, trust=trust, **times)
    return record.model_copy(update={"rotation": rotation})


@pytest.fixture
def plan(cloud, record, run):
    def make(rotating, action=RotationAction.COMPLETE):
        machines = observe_once(cloud, run, record).observation.machines
        return run(plan_rotation_request, cloud.clients(), rotating, action, machines)

    return make


def listed(lists) -> dict[str, list[str]]:
    return {key: [name.rpartition(".")[2] for name in one.names] for key, one in lists.items()}


def test_a_key_id_is_the_digest_of_the_public_key():
    keys = bundle_when("original")
    command = ["openssl", "pkey", "-pubout", "-outform", "DER"]
    der = subprocess.check_output(command, input=keys.service_account_key.encode())
    assert base64.urlsafe_b64decode(service_account_key_id(keys) + "=") == hashlib.sha256(der).digest()


@pytest.mark.parametrize("data", [None, {}, {"token": "?"}, {"token": "VzEw"}, {"token": "//8="}])
def test_a_secret_without_a_jwt_has_no_key_id(data):
    assert token_key_id({"data": data}) == ""


def test_only_a_pod_that_has_run_with_the_old_ca_needs_a_restart():
    old = pod(), pod(key="initContainerStatuses"), pod(volume={"configMap": {"name": "kube-root-ca.crt"}})
    others = pod(minutes=1), pod(volume={"emptyDir": {}}), pod(state="terminated")
    assert [read_ca_before(one, PUBLISHED) for one in (*old, *others)] == [True] * 3 + [False] * 3


def test_a_pass_reads_secrets_and_pods_only_while_a_rotation_waits(cloud, run, record, waiting):
    assert observe_once(cloud, run, record).observation.dependents is None
    observed = observe_once(cloud, run, waiting)
    assert listed(observed.observation.dependents.lists) == {"tokenSecrets": ["ci/old"], "pods": ["shop/old"]}
    assert cloud.api.token_secrets[0]["data"]["token"] not in observed.model_dump_json()
    waiting.rotation.phase = RotationPhase.COMPLETED
    assert observe_once(cloud, run, waiting).observation.dependents is None


@pytest.mark.parametrize(("pages", "minutes"), [(1, 7), (60, 66)])
def test_a_larger_cluster_is_read_less_often(cloud, waiting, pages, minutes):
    cloud.api.pod_pages = lambda: [{"items": []}] * pages
    memory = Memory(dependents=observe_dependents(cloud, waiting, Memory(), PUBLISHED))
    assert not observe_dependents(cloud, waiting, memory, PUBLISHED + (minutes - 1) * MINUTE)
    assert observe_dependents(cloud, waiting, memory, PUBLISHED + minutes * MINUTE)


def test_an_endless_list_is_given_up_and_shown_as_incomplete(cloud, waiting):
    cloud.api.pod_pages = lambda: repeat({"items": [pod()], "metadata": {"continue": "more"}})
    found = DependentSearch(cloud, waiting, timedelta()).pods(PUBLISHED)
    assert found.describe().startswith("shop/old and perhaps more")


def test_a_plan_says_what_it_could_not_read(cloud, waiting, plan):
    cloud.api.nodes = cloud.api.pod_pages = fail
    cloud.api.token_secret_pages = lambda: [{"kind": "Status"}]
    made = plan(waiting)
    assert {one.count for one in made.affected.values()} == {None}
    assert "pods that need a restart: not known (no answer)" in format_plan(made, "table")


def test_each_plan_names_what_it_skips_and_cuts_off(cloud, record, waiting, plan):
    annotated = {"i-off": {}, "i-new": {"wdrip/credentials": "2"}, "i-paused": {"wdrip/paused": "true"}}
    for instance_id, annotations in annotated.items():
        name = worker(cloud, record, instance_id)
        cloud.api.node_items[name] = node_item(name, "Unknown")
        cloud.api.node_items[name]["metadata"]["annotations"] = annotations
    worker(cloud, record, "i-ready")
    cloud.api.node_items["edge"] = node_item("edge")
    nodes = {
        "unreachableWorkers": ["i-off", "i-new"],
        "pausedWorkers": ["i-paused"],
        "unmanagedNodes": ["edge"],
    }

    complete = plan(waiting)
    retired = {"machines": ["i-off", "i-paused"], "tokenSecrets": ["ci/old"], "pods": ["shop/old"]}
    assert listed(complete.affected) == nodes | retired
    assert "pods are evicted" in format_plan(complete, "table")
    assert listed(plan(waiting, RotationAction.STOP).affected) == nodes | {"tokenSecrets": ["ci/new"]}
    waiting.rotation.phase = RotationPhase.STARTING
    assert listed(plan(waiting, RotationAction.START).affected) == nodes


def test_old_tokens_are_still_found_once_their_key_is_gone(cloud, waiting):
    store_bundle(cloud, waiting, "completed")
    assert DependentSearch(cloud, waiting, MINUTE).token_secrets(1).names == ("ci/invalid", "ci/old")


def test_a_plan_has_all_pods_and_stays_valid_when_they_change(cloud, waiting, plan):
    before = plan(waiting)
    cloud.api.pod_pages = lambda: [{"items": [pod(f"web-{number}") for number in range(600)]}]
    after = plan(waiting)
    assert [format_plan(after, form).count("shop/web") for form in ("table", "wide", "json")] == [
        10,
        600,
        600,
    ]
    assert "590 more; see -o wide" in format_plan(after, "table")
    assert with_plan_digest(before, waiting).premises == with_plan_digest(after, waiting).premises


def test_the_longest_list_fits_a_payload():
    found = NameList.of(f"{number:0300}" for number in range(10_000))
    assert found.count == 10_000
    assert len(found.model_dump_json()) < 250_000


def test_no_kubelet_is_restarted_that_would_end_a_pod(cloud, waiting, plan):
    node, pinned = worker(cloud, waiting), pod("pinned")
    pinned["metadata"]["creationTimestamp"] = PUBLISHED.isoformat()
    pinned["spec"] |= {"nodeName": node, "nodeSelector": {"tier": "web"}, "containers": []}
    cloud.api.pod_pages = lambda: [{"items": [pinned]}]
    with pytest.raises(InvalidInput, match="no longer matches their Node: shop/pinned"):
        plan(waiting)
    cloud.api.label_node(node, {"tier": "web"})
    assert not [note for note in plan(waiting).notes if "node selector" in note]
