"""The RAM policy that users of an earlier version still have, and bucket policies."""

import json
from pathlib import Path


def previous_policy(bucket: str) -> dict:
    """Return what `wdrip doctor --policy` of version 0.4.0 printed."""
    return json.loads(Path(__file__).with_name("ram-policy-0.4.0.json").read_text().replace("BUCKET", bucket))


def policy_for(principal: str, condition: dict | None = None) -> str:
    """Return a bucket policy that lets this principal read every object."""
    statement = {
        "Effect": "Allow",
        "Action": "oss:GetObject",
        "Principal": [principal],
        "Resource": "acs:oss:*",
    }
    return json.dumps(
        {"Version": "1", "Statement": [statement | ({"Condition": condition} if condition else {})]}
    )
