"""The first master lets kubelets list the Nodes, without which no machine can join."""

import pytest

from wdrip.nodes.operations import configure_pod_network

_KUBECTL = """#!/bin/bash
[[ $* == *"auth reconcile"* ]] || exit 0
echo >>/run/tries
(($(wc -l </run/tries) > {failures})) || {{ echo '{error}' >&2; exit 1; }}
"""


@pytest.mark.parametrize(
    ("failures", "error", "expected"),
    [
        (1, "etcdserver: request timed out", (0, 2)),
        pytest.param(99, "connection refused", (1, 10), marks=pytest.mark.slow),
        (99, 'admission webhook "rbac.test" denied the request', (0, 1)),
    ],
)
def test_a_failed_write_of_the_role_is_retried_and_reported_unless_a_policy_denies_it(
    sandbox, failures, error, expected
):
    sandbox.program("kubectl", _KUBECTL.format(failures=failures, error=error))
    result = sandbox.launch(configure_pod_network("m1", "172.16.0.0/16", 25, deadline_seconds=0))
    assert (result.code, len(sandbox.path("/run/tries").read_text())) == expected
    assert error in result.output
