"""Removes actions from a RAM policy."""

import copy

from tests.wdrip.clients.credentials.conftest import POLICY


def without(action: str):
    policy = copy.deepcopy(POLICY)
    for statement in policy["Statement"]:
        statement["Action"] = [other for other in statement["Action"] if other != action]
    return policy
