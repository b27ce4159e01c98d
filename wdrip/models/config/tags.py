"""The rules for the tags that users put on cloud resources."""

from collections.abc import Mapping

MAX_CLUSTER_TAGS = 10
"""A resource has at most 20 tags. The rest is for wdrip's own tags and those of a NodePool."""

_MAX_LENGTH = 128
_WDRIP_PREFIX = "wdrip/"
_RESERVED_PREFIXES = ("aliyun", "acs:")


def find_tag_problem(key: str, value: str) -> str:
    """Return why a machine cannot have this tag (ECS, TagResources); empty if it can."""
    if key.startswith(_WDRIP_PREFIX):
        return f"{key} is reserved for wdrip"
    if not key or len(key) > _MAX_LENGTH:
        return f"a key has {len(key)} characters; 1 to {_MAX_LENGTH} are allowed"
    if key.lower().startswith(_RESERVED_PREFIXES):
        return f"{key} begins with a word that Alibaba Cloud reserves"
    if any(scheme in text for text in (key, value) for scheme in ("http://", "https://")):
        return f"{key} contains a URL, which Alibaba Cloud rejects"
    if len(value) > _MAX_LENGTH:
        return f"the value of {key} has {len(value)} characters; {_MAX_LENGTH} are allowed"
    return ""


def find_cluster_tag_problem(tags: Mapping[str, str]) -> str:
    """Return the first problem of a cluster's tags. ROS, VPC and CLB accept fewer values than ECS."""
    for key, value in tags.items():
        if problem := find_tag_problem(key, value):
            return problem
        if value.lower().startswith(_RESERVED_PREFIXES):
            return f"the value of {key} begins with a word that Alibaba Cloud reserves"
    return ""
