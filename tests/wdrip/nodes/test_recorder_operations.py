"""The recorder's filter agrees with the worker's."""

import base64
import re

from wdrip.models.backup.deltas import UNRECORDED_PREFIXES, is_recorded
from wdrip.nodes import recorder_operations as operations


def test_the_machine_leaves_out_exactly_the_unrecorded_keys():
    pattern = re.compile(operations.base64_prefix_pattern(UNRECORDED_PREFIXES))
    stems = [stem for prefix in UNRECORDED_PREFIXES for stem in (prefix, prefix[:-1])]
    for key in (*stems, *(stem + bytes([byte]) for stem in stems for byte in range(256))):
        assert (pattern.match(base64.b64encode(key).decode()) is None) == is_recorded(key), key
