"""The RAM policy that users of an earlier version still have."""

import json
from pathlib import Path


def previous_policy(bucket: str) -> dict:
    """Return what `wdrip doctor --policy` of version 0.4.0 printed."""
    return json.loads(Path(__file__).with_name("ram-policy-0.4.0.json").read_text().replace("BUCKET", bucket))
