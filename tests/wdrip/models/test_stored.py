"""Stored documents preserve what a newer version wrote, at every depth. User input is validated strictly."""

import copy
import json
from collections.abc import Iterator
from datetime import UTC, datetime
from enum import Enum
from typing import Any, Literal, get_args, get_origin

import pytest
import yaml
from pydantic import BaseModel, ValidationError
from temporalio.contrib.pydantic import pydantic_data_converter

from tests.wdrip.backup_entries import entry, moment
from tests.world.examples import CONFIG, example_config
from wdrip.errors import InvalidInput
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.api.stored_objects import StoredObject, StoredObjects
from wdrip.models.backup.index import (
    BackupEntry,
    BackupIndex,
    ObjectFacts,
    Quality,
    SnapshotFacts,
    Verification,
    VerificationKind,
)
from wdrip.models.backup.requests import BackupClaim, UploadedSnapshot
from wdrip.models.base.stored import NotUnderstoodError, Stored, StoredEnum, read_stored
from wdrip.models.cluster.record import ClusterRecord, Endpoints, MachineRecord, Phase, Versions
from wdrip.models.cluster.requests import CreateRequest
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.package import (
    AddonEntry,
    AddonManifest,
    PackageEntry,
    PackageFile,
    PackageIndex,
    PackageManifest,
    PackageVersions,
)
from wdrip.planning.recovery.plan import with_network_of
from wdrip.security.bundle import SecretsBundle
from workflows.cluster.state import ClusterState

DATE = "20211002-1024"
NOW = datetime(2026, 1, 1, tzinfo=UTC)
FUTURE = {"kind": "of a newer version", "values": [1, None]}


def record(name: str = "c1") -> ClusterRecord:
    versions = Versions(kubernetes="v1.20.2", etcd="v3.4.23", runtime="containerd 1.6.20")
    return ClusterRecord(
        name=name,
        uid="uid",
        provider="alibaba.test",
        region="cn-hangzhou",
        phase=Phase.RUNNING,
        config=example_config(name),
        asked=versions,
        actual=versions,
        endpoints=Endpoints(public="127.47.0.1"),
        machines=[MachineRecord(instance_id="i-1", private_ip="192.168.0.7", zone_id="z", role="master")],
        created=NOW,
        updated=NOW,
    )


def claim() -> BackupClaim:
    facts = SnapshotFacts(sha256="0" * 64, size=1, revision=1, total_keys=1, etcd_version="3.4.23")
    ciphertext = ObjectFacts(sha256="0" * 64, size=2)
    sent = UploadedSnapshot(member="m", taken_at=NOW, facts=facts, ciphertext=ciphertext, etags={1: "e"})
    return BackupClaim(attempt_id="a", taken_at=NOW, sent=sent)


_ARCHIVE = {"name": "p", "key": "k", "size": 1, "sha256": "0", "architecture": "amd64"}


def package() -> PackageEntry:
    versions = PackageVersions(kubernetes="1.20.2", etcd="3.4.23", containerd="1.6", runc="1", cni="1")
    return PackageEntry.model_validate({**_ARCHIVE, "origin": "source", "versions": versions})


def manifest() -> PackageManifest:
    files = [PackageFile(path="bin/kubeadm", size=1, sha256="0")]
    return PackageManifest(
        name="p", architecture="amd64", origin="source", versions=package().versions, files=files
    )


def full_entry() -> BackupEntry:
    return entry(DATE, Quality.VERIFIED, ciphertext={"sha256": "0" * 64, "size": 20_528})


STORED: list[Stored] = [
    record(),
    full_entry(),
    BackupIndex.of([full_entry()]),
    claim(),
    PackageIndex(packages=[package()]),
    PackageIndex(addons=[AddonEntry.model_validate({**_ARCHIVE, "version": "1", "image": "i"})]),
    AddonManifest(name="p", architecture="amd64", version="1", image="i", files=manifest().files),
    manifest(),
    StoredObjects(
        cluster_uid="uid",
        seen=NOW,
        master_set=StoredObject(name="masterset", spec={"replicas": 3}),
        node_pools=(StoredObject(name="blue", labels={"a": "b"}, spec={"infra": {}}),),
    ),
]

_NO_FIELDS = (
    "etags",
    "labels",
    "annotations",
    "definitions",
    "left_out",
    "extraArgs",
    "arguments",
    "tags",
    "named",
)
"""Their keys are data."""


def with_future(document: Any) -> Any:
    """The document with an unknown field in each of its objects."""
    if isinstance(document, list):
        return [with_future(item) for item in document]
    if not isinstance(document, dict):
        return document
    inner = {key: item if key in _NO_FIELDS else with_future(item) for key, item in document.items()}
    return {**inner, "future": FUTURE}


@pytest.mark.parametrize("stored", STORED, ids=lambda item: type(item).__name__)
def test_unknown_fields_at_every_depth_are_preserved_and_written_back(stored: Stored) -> None:
    written = with_future(json.loads(stored.model_dump_json(by_alias=True)))
    read = read_stored(type(stored), json.dumps(written).encode(), "key")
    assert json.loads(read.model_dump_json(by_alias=True)) == written


def parts_of(model: type[BaseModel], seen: set[Any]) -> Iterator[Any]:
    """Every type that a field of the model or of its parts can have."""
    for field in model.model_fields.values():
        candidates: list[Any] = [field.annotation]
        while candidates:
            kind = candidates.pop()
            candidates += get_args(kind) if get_origin(kind) is not Literal else ()
            if kind in seen:
                continue
            seen.add(kind)
            yield kind
            if isinstance(kind, type) and issubclass(kind, BaseModel):
                yield from parts_of(kind, seen)


@pytest.mark.parametrize("stored", STORED, ids=lambda item: type(item).__name__)
def test_every_part_of_a_stored_document_is_tolerant(stored: Stored) -> None:
    parts = [type(stored), *parts_of(type(stored), set())]
    models = [part for part in parts if isinstance(part, type) and issubclass(part, BaseModel)]
    assert [model for model in models if model.model_config.get("extra") != "allow"] == []
    enums = [part for part in parts if isinstance(part, type) and issubclass(part, Enum)]
    assert [enum for enum in enums if not issubclass(enum, StoredEnum)] == []
    assert [part for part in parts if get_origin(part) is Literal] == []


VALUES = {
    "phase": "Hibernating",
    "config.cloudType": "sovereign",
    "config.network.mode": "ebpf",
    "config.runtime.name": "crio",
    "config.etcd.name": "etcd-like",
    "config.kubernetes.name": "kubernetes-like",
    "config.iaas.disk.type": "cloud_next",
}


def placed(document: dict[str, Any], path: str, value: object) -> dict[str, Any]:
    changed = copy.deepcopy(document)
    *way, last = path.split(".")
    inner = changed
    for key in way:
        inner = inner[key]
    inner[last] = value
    return changed


@pytest.mark.parametrize(("path", "value"), VALUES.items())
def test_unknown_values_of_a_record_are_preserved_and_written_back(path: str, value: str) -> None:
    written = placed(json.loads(record().model_dump_json(by_alias=True)), path, value)
    read = read_stored(ClusterRecord, json.dumps(written).encode(), "key")
    assert read.phase is not Phase.RUNNING or path != "phase"
    assert str(read.phase) == written["phase"]
    assert json.loads(read.model_dump_json(by_alias=True)) == written


def test_unknown_fields_survive_the_workflow_and_a_recovery_from_another_cluster() -> None:
    written = with_future(json.loads(record().model_dump_json(by_alias=True)))
    written = placed(placed(written, "phase", "Hibernating"), "config.iaas.disk.type", "cloud_next")
    read = ClusterRecord.model_validate(written)
    converter = pydantic_data_converter.payload_converter
    payloads = converter.to_payloads([ClusterState(cluster="c1", record=read)])
    (state,) = converter.from_payloads(payloads, [ClusterState])
    assert json.loads(state.record.model_dump_json(by_alias=True)) == written
    merged = with_network_of(state.record, record("other"))
    found = json.loads(merged.model_dump_json(by_alias=True))
    assert found["future"] == found["config"]["future"] == found["config"]["iaas"]["disk"]["future"] == FUTURE
    assert found["config"]["iaas"]["disk"]["type"] == "cloud_next"


def test_unknown_verification_kind_is_preserved() -> None:
    newer = Verification.model_validate(
        {"verified_at": moment(DATE), "kind": "live", "ok": True, "future": 1}
    )
    judged = entry(DATE, Quality.UNVERIFIED).with_verdict(newer)
    assert (judged.quality, judged.good) == (Quality.UNVERIFIED, False)
    drill = Verification(verified_at=moment(DATE), kind=VerificationKind.DRILL, ok=True)
    drilled = judged.with_verdict(drill)
    assert (drilled.verdicts, drilled.quality) == ((newer, drill), Quality.VERIFIED)
    worse = drilled.with_verdict(newer.model_copy(update={"ok": False, "reason": "it does not serve"}))
    assert (worse.quality, worse.rejection) == (Quality.BAD, "it does not serve")
    assert [str(verdict.kind) for verdict in worse.verdicts] == ["drill", "live"]


def test_index_keeps_its_own_unknown_fields_when_entries_come_and_go() -> None:
    index = BackupIndex.model_validate({"entries": [entry(DATE)], "future": FUTURE})
    changed = index.with_entry(entry("20211002-1034")).without({DATE})
    assert json.loads(changed.model_dump_json())["future"] == FUTURE


def test_unreadable_package_entry_is_preserved_and_affects_no_other() -> None:
    newer = {"name": "newer", "parts": ["a", "b"]}
    text = json.dumps({"packages": [newer, package().model_dump()], "future": FUTURE})
    index = read_stored(PackageIndex, text.encode(), "key")
    assert index.packages == [package()]
    added = package().model_copy(update={"name": "another"})
    written = json.loads(index.with_entry(added).model_dump_json())
    assert [package["name"] for package in written["packages"]] == ["another", "p", "newer"]
    assert (written["packages"][-1], written["future"]) == (newer, FUTURE)
    assert set(written) == {"packages", "addons", "future"}


def test_secrets_bundle_preserves_fields_of_a_newer_version() -> None:
    document = with_future(json.loads(SecretsBundle.new("abcdef.0123456789abcdef").to_bytes()))
    assert json.loads(SecretsBundle.from_bytes(json.dumps(document).encode()).to_bytes()) == document


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"{", "key is damaged: it is not JSON"),
        (
            b"[]",
            "key is not understood (Input should be an object): a newer version of wdrip wrote it, or it is "
            "damaged",
        ),
        (
            b'{"attempt_id": {"secret": 1}}',
            "key is not understood (attempt_id: Input should be a valid string)",
        ),
    ],
)
def test_unreadable_document_is_reported_without_its_content(content: bytes, message: str) -> None:
    with pytest.raises(NotUnderstoodError) as found:
        read_stored(BackupClaim, content, "key")
    assert str(found.value).startswith(message)
    assert "secret" not in str(found.value)
    assert found.value.__context__ is None


# --- user input and requests ---------------------------------------------------------------------


@pytest.mark.parametrize("path", [path.removeprefix("config.") for path in VALUES if path != "phase"])
def test_users_file_must_not_have_unknown_values(path: str) -> None:
    document = placed(yaml.safe_load(CONFIG.format(name="c1", region="cn-hangzhou")), path, "unheard-of")
    with pytest.raises(InvalidInput, match=f"{path}: .*not supported"):
        ClusterConfig.from_yaml(yaml.safe_dump(document))


@pytest.mark.parametrize(
    "path", ["future", "iaas.future", "iaas.disk.future", "backup.future", "quorumLoss.future"]
)
def test_users_file_must_not_have_unknown_keys(path: str) -> None:
    document = yaml.safe_load(CONFIG.format(name="c1", region="cn-hangzhou"))
    document |= {"backup": {}, "quorumLoss": {}}
    with pytest.raises(InvalidInput, match=f"{path}: is unknown"):
        ClusterConfig.from_yaml(yaml.safe_dump(placed(document, path, 1)))


@pytest.mark.parametrize(
    ("path", "value", "message"),
    [
        ("future", 1, "future"),
        ("config.iaas.disk.future", 1, "iaas.disk.future: is unknown"),
        ("config.network.mode", "ebpf", "network.mode: has a value that is not supported"),
        ("config.backup", {"keep": 0}, "backup.keep: would retain no backup"),
    ],
)
def test_request_is_validated_as_strictly_as_a_file(path: str, value: object, message: str) -> None:
    request = CreateRequest(config=example_config("c1"), provider="alibaba.test")
    document = json.loads(request.model_dump_json(by_alias=True))
    assert CreateRequest.model_validate_json(json.dumps(document)) == request
    with pytest.raises(ValidationError) as refused:
        CreateRequest.model_validate_json(json.dumps(placed(document, path, value)))
    assert message in str(refused.value)
    assert "cn-hangzhou" not in str(refused.value), "the rest of it is nobody's business"


def test_request_omits_options_that_the_user_left_out() -> None:
    """An earlier worker would reject one that it does not know."""
    request = CreateRequest(config=example_config("c1"), provider="alibaba.test")
    sent = json.loads(request.model_dump_json())["config"]
    assert sent.keys() == yaml.safe_load(CONFIG.format(name="c1", region="cn-hangzhou")).keys()
    assert "apiServer" not in sent["kubernetes"]
    assert CreateRequest.model_validate_json(request.model_dump_json()).config == request.config


def test_pool_is_validated_as_strictly_as_a_file() -> None:
    disk = {"size": "40G", "type": "cloud_essd"}
    for change, message in (
        ({"future": 1}, "infra.disk.future: is unknown"),
        ({"type": "x"}, "infra.disk.type: has"),
    ):
        with pytest.raises(InvalidInput, match=message):
            NodePoolSpec.read({"infra": {"desiredCapacity": 1, "disk": {**disk, **change}}})
