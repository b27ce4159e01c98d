"""Bucket policies and Block Public Access, by the OSS user guide's page "Block Public Access"."""

import json
from ipaddress import ip_network
from typing import Any

from aiohttp import web

from localcloud.oss.call import Call
from localcloud.oss.errors import OssError, malformed_xml, not_implemented
from localcloud.oss.models import list_values
from localcloud.oss.xml import answer, parse

_BLOCK = "PublicAccessBlockConfiguration"
_REQUIRED = {"Effect", "Action", "Principal", "Resource"}
_FIXED_KEYS = ("acs:SourceVpc", "acs:SourceVpcId", "acs:AccessId")
_ADDRESS_KEYS = ("acs:SourceIp", "acs:SourceVpcIp")
_SHORTEST_PRIVATE_PREFIX = {4: 8, 6: 32}


async def get_bucket_public_access_block(call: Call) -> web.Response:
    return answer(_BLOCK, [("BlockPublicAccess", call.bucket.blocks_public_access)])


async def put_bucket_public_access_block(call: Call) -> web.Response:
    # The documentation writes `true`, and Alibaba's SDK for Python sends `True`.
    value = (parse(await call.xml_body(), _BLOCK).findtext("BlockPublicAccess") or "false").lower()
    if value not in ("true", "false"):
        raise malformed_xml()
    call.storage.put_bucket(call.bucket.model_copy(update={"blocks_public_access": value == "true"}))
    return web.Response()


async def delete_bucket_public_access_block(call: Call) -> web.Response:
    call.storage.put_bucket(call.bucket.model_copy(update={"blocks_public_access": False}))
    return web.Response(status=204)


async def get_bucket_policy_status(call: Call) -> web.Response:
    return answer("PolicyStatus", [("IsPublic", any(map(_is_public, call.bucket.statements)))])


async def put_bucket_policy(call: Call) -> web.Response:
    """Replace the bucket's policy. Only statements that allow something are emulated."""
    try:
        statements = json.loads(await call.xml_body())["Statement"]
        is_complete = all(statement.keys() >= _REQUIRED for statement in statements)
        is_public = any(map(_is_public, statements))
    except (ValueError, KeyError, TypeError, AttributeError):
        is_complete = False
    if not is_complete:
        raise OssError(400, "InvalidPolicyDocument", "The policy document is invalid.")
    if any(statement["Effect"] != "Allow" for statement in statements):
        raise not_implemented("a bucket policy that denies")
    call.bucket.reject_if_blocked("bucket policy", is_public=is_public)
    call.storage.put_bucket(call.bucket.model_copy(update={"statements": statements}))
    return web.Response()


def _is_public(statement: dict[str, Any]) -> bool:
    """True unless a fixed principal or a condition limits the statement, whatever it allows."""
    if _are_fixed(list_values(statement["Principal"])):
        return False
    return not any(
        _limits(key, list_values(values))
        for operator, keys in statement.get("Condition", {}).items()
        if "Not" not in operator
        for key, values in keys.items()
    )


def _limits(key: str, values: list[str]) -> bool:
    if key in _ADDRESS_KEYS and _are_fixed(values):
        networks = (ip_network(value, strict=False) for value in values)
        return all(network.prefixlen >= _SHORTEST_PRIVATE_PREFIX[network.version] for network in networks)
    return key in _FIXED_KEYS and _are_fixed(values)


def _are_fixed(values: list[str]) -> bool:
    return not any("*" in value for value in values)
