"""The recorder's commands fit into Cloud Assistant's limit, and its filter agrees with the worker's."""

import base64
import random
import re
from dataclasses import replace

import pytest
from pydantic import SecretStr

from tests.world.cloud import MemoryCloud
from wdrip.clients.oss import Bucket
from wdrip.clients.oss_forms import sign_upload_form
from wdrip.models.backup.deltas import UNRECORDED_PREFIXES, is_recorded
from wdrip.nodes import recorder_operations as operations
from wdrip.nodes.backup_operations import PARTS_AHEAD, take_snapshot
from wdrip.nodes.launcher import MAX_TOKEN_CHARACTERS, launch
from wdrip.security.snapshot_cipher import encrypt_for_command


def test_the_machine_leaves_out_exactly_the_unrecorded_keys():
    pattern = re.compile(operations.base64_prefix_pattern(UNRECORDED_PREFIXES))
    stems = [stem for prefix in UNRECORDED_PREFIXES for stem in (prefix, prefix[:-1])]
    for key in (*stems, *(stem + bytes([byte]) for stem in stems for byte in range(256))):
        assert (pattern.match(base64.b64encode(key).decode()) is None) == is_recorded(key), key


@pytest.mark.parametrize("characters, fits", [(1500, True), (MAX_TOKEN_CHARACTERS, False)])
def test_only_a_very_long_token_needs_a_command_of_its_own(tmp_path, characters, fits):
    token = base64.b64encode(random.Random(1).randbytes(characters * 3 // 4)).decode()
    provider = replace(MemoryCloud(tmp_path).provider(""), security_token=SecretStr(token))
    form = sign_upload_form(provider, "folder/", 1)
    credential = operations.render_credential(form.url, form.fields, "folder/", form.expires_at)
    credential = encrypt_for_command(credential, "the key")
    urls = {n + 1: Bucket(provider).presigned_part("key", "upload", n + 1, 60) for n in range(PARTS_AHEAD)}
    snapshot = take_snapshot("20260101-0000", "192.168.0.1", "uid", continuous=True, urls=urls)

    assert ("credential" in operations.with_credential(snapshot, credential).private) == fits
    assert "renew-recorder" in launch(operations.renew_recorder(credential), 10)
