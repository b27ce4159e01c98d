"""What a release has stored opens whole, unchanged or by a migration.

The files were written by each release's own code, with every field set: see `write_stored.py`.
"""

import dataclasses
import enum
import json
import re
import shutil
from datetime import UTC, datetime

import pytest
import yaml
from pydantic import BaseModel, SecretStr
from pydantic_core import to_jsonable_python
from temporalio.api.history.v1 import HistoryEvent
from temporalio.contrib.pydantic import pydantic_data_converter

from tests.contract import current
from tests.contract.releases import DOCUMENTS, KEY_FILE, RELEASED, SECRETS, releases_with
from tests.contract.write_stored import write_all

V0_2_0 = RELEASED / "01-0.2.0-e799969"

every_release = pytest.mark.parametrize("release", releases_with("bucket"), ids=lambda folder: folder.name)
JSON_DOCUMENTS = [
    pytest.param(release, kind, id=f"{release.name}-{kind}")
    for kind, file in DOCUMENTS.items()
    for release in releases_with(file)
    if not file.endswith(".yaml") and (release, kind) != (V0_2_0, "state")
]

MOVED = {".mounted_claims.": ".local_data.", ".obstacles.": ".problems.", ".actions_needed.": ".problems."}
"""The fields that a migration moves, each with the field in which its values must then be."""
MARKS = {
    "joined": "joined",
    "lost_nodes": "lost_node",
    "paused_machines": "paused",
    "paused_unlisted": "paused",
    "held": "held",
    "lost_volumes": "lost_volumes",
    "machines_with_data": "lost_volumes",
    "unseen_since_recovery": "unseen_since_recovery",
    "empty_machines": "empty",
    "failed_rejoins": "steps.failed_rejoin",
    "registrations": "registered",
    "resumed": "resumed",
}
"""The lists and maps of instance ids, each with the field of the machine's record that must then be set."""
DROPPED = (
    # It told a user's scale-down from others, which no longer decides anything.
    ".limit_changed",
    # Without it, old machines with local data are held, as they were only after an automatic recovery.
    ".retiring.automatic",
    ".task.automatic",
    # The next pass observes the cluster again.
    ".looked.at",
    # The problem of the stall has it, from the next pass on.
    ".shortfalls.i-1.remedy",
)
"""The fields that held nothing of the user's, and that nothing reads any more."""


def known_content(value):
    """Return a model as JSON, without the unknown fields and enum values that it only preserves."""
    if isinstance(value, BaseModel):
        fields = type(value).model_fields.items()
        return {
            field.serialization_alias or name: known_content(getattr(value, name)) for name, field in fields
        }
    if isinstance(value, dict):
        return {str(key): known_content(nested) for key, nested in value.items()}
    if isinstance(value, list | tuple):
        return [known_content(item) for item in value]
    if isinstance(value, enum.Enum) and value not in list(type(value)):
        return "an unknown value"
    return value.get_secret_value() if isinstance(value, SecretStr) else to_jsonable_python(value)


def leaves(value, path=""):
    """Return the values of a JSON document by their paths."""
    if not isinstance(value, dict | list):
        return {path: value}
    items = value.items() if isinstance(value, dict) else enumerate(value)
    return {leaf: found for key, nested in items for leaf, found in leaves(nested, f"{path}.{key}").items()}


def lost(stored, found):
    """Return the paths of the stored values that are missing from `found`, or differ there."""
    present = leaves(found)

    def is_moved(path, value):
        if found := re.fullmatch(rf"(.*)\.({'|'.join(MARKS)})\.([^.]+)", path):
            memory, name, key = found.groups()
            now = present.get(f"{memory}.machines.{value if key.isdecimal() else key}.{MARKS[name]}")
            return bool(now) if key.isdecimal() else now == value
        if path.endswith(".serious"):
            path, value = path.removesuffix("serious"), "Unhealthy"
        places = (path.partition(old)[0] + new for old, new in MOVED.items() if old in path)
        return any(key.startswith(place) and now == value for place in places for key, now in present.items())

    return [
        path
        for path, value in leaves(stored).items()
        if present.get(path, ...) != value and not is_moved(path, value) and not path.endswith(DROPPED)
    ]


def read_json(release, kind):
    return json.loads((release / DOCUMENTS[kind]).read_text())


@pytest.mark.parametrize(("release", "kind"), JSON_DOCUMENTS)
def test_a_stored_document_opens_whole_and_is_written_back_whole(release, kind):
    stored = read_json(release, kind)

    model = current.MODELS[kind].model_validate_json(json.dumps(stored))

    if kind == "state":
        assert stored.pop("format") < model.format
        # A copy of the record has become its key.
        assert model.unwritten.cluster.uid == stored["unwritten"].pop("record")["uid"]
    # Temporal's converter always uses aliases. The bucket's writers leave that to the model.
    written = model.model_dump_json(by_alias=True) if kind == "state" else model.model_dump_json()
    assert lost(stored, json.loads(written)) == []
    assert lost(stored, known_content(model)) == []


async def test_the_state_of_0_2_0_is_migrated_with_all_that_the_next_pass_cannot_observe_again():
    stored = read_json(V0_2_0, "state")
    started = HistoryEvent()
    payloads = await pydantic_data_converter.encode([stored])
    started.workflow_execution_started_event_attributes.input.payloads.extend(payloads)
    now = datetime.fromisoformat(stored["record"]["updated"]).astimezone(UTC)

    state = known_content(current.migrate_state([started], now))

    keeping = stored.pop("keeping")
    # `wdrip migrate` refuses a cluster that is being created, and an offer is planned again.
    assert {path.split(".")[1] for path in lost(stored, state)} == {
        "create",
        "progress",
        "offer",
        "lost_since",
    }
    needed = {"seed": keeping["memory"], "scale": keeping["scale"], "operations": keeping["operations"]}
    assert lost(needed, state["reconcile"]) == []


@every_release
def test_configuration_files_open_whole(release):
    files = [release / DOCUMENTS[kind] for kind in ("access", "cluster-config")]

    for file, model in zip(files, current.read_config_files(*files), strict=True):
        assert lost(yaml.safe_load(file.read_text()), known_content(model)) == []


@every_release
def test_encrypted_secrets_open_whole_with_the_key_file(release):
    encrypted = (release / "bucket" / SECRETS).read_bytes()
    key = current.read_key_file(release / KEY_FILE)

    content = current.decrypt_bytes(encrypted, key, SECRETS)
    bundle = current.Bundle.from_bytes(content)

    assert json.loads(dataclasses.replace(bundle, stored={}).to_bytes()) == json.loads(content)
    assert bundle.backup_key == (release / "snapshot-password.txt").read_text().strip()
    envelope, written = json.loads(encrypted), json.loads(current.encrypt_bytes(content, key, SECRETS))
    assert lost(envelope, written) == [".dataKey", ".content"], "only the random parts differ"
    assert written.keys() == envelope.keys()


@every_release
def test_a_local_stack_keeps_its_ports(release, tmp_path):
    shutil.copytree(release / "local", tmp_path, dirs_exist_ok=True)
    ports = json.loads((release / "local" / "ports.json").read_text())

    assert current.stack_ports(tmp_path, dict.fromkeys(ports, 0)) == ports


def test_this_code_can_be_recorded_and_writes_every_field_of_the_last_release(tmp_path):
    release = releases_with("bucket")[-1]

    write_all(tmp_path)

    assert current.MODELS.keys() == DOCUMENTS.keys()
    for file in release.rglob("*.json"):
        written = tmp_path / file.relative_to(release)
        missing = leaves(json.loads(file.read_text())).keys() - leaves(json.loads(written.read_text())).keys()
        assert not {
            path
            for path in missing
            if not any(
                old in path
                for old in (*MOVED, *(f".{name}." for name in MARKS), *DROPPED, ".unwritten.record.")
            )
        }, written
    assert len((tmp_path / KEY_FILE).read_text()) == len((release / KEY_FILE).read_text())
