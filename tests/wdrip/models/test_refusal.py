"""Refusals are recognized in the texts that Kubernetes writes."""

import pytest

from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.base.refusal import RefuserKind, extract_refusal, find_refusal, with_refusal
from wdrip.models.base.text import MAX_TEXT_LENGTH
from wdrip.models.reconcile.cause import Cause

DOWN = (
    'Internal error occurred: failed calling webhook "guard.example.com": failed to call webhook: '
    'Post "https://guard.policy.svc:443/validate?timeout=10s": no endpoints available for service "guard"'
)
TEXTS = [
    (
        'admission webhook "guard.example.com" denied the request: \n\nnodes are protected\n',
        (RefuserKind.WEBHOOK, "guard.example.com", "nodes are protected"),
    ),
    (
        DOWN,
        (
            RefuserKind.WEBHOOK,
            "guard.example.com",
            'guard.policy.svc:443: no endpoints available for service "guard"',
        ),
    ),
    (
        "nodes \"a\" is forbidden: ValidatingAdmissionPolicy 'keep' with binding 'all' denied request: no",
        (RefuserKind.VALIDATING_POLICY, "keep", "no"),
    ),
    (
        "pods \"a\" is forbidden: policy 'sidecar' with binding 'all' denied request: no such key",
        (RefuserKind.MUTATING_POLICY, "sidecar", "no such key"),
    ),
    (
        'events "a" is forbidden: exceeded quota: small, requested: count/events=1',
        (RefuserKind.QUOTA, "small", "requested: count/events=1"),
    ),
    (
        'configmaps "a" is forbidden: User "system:node:a" cannot get resource "configmaps"',
        (RefuserKind.RBAC, "system:node:a", 'cannot get resource "configmaps"'),
    ),
    (
        'pods "a" is forbidden: violates PodSecurity "baseline:latest": host namespaces',
        (RefuserKind.POD_SECURITY, "baseline:latest", "host namespaces"),
    ),
    (
        "conversion webhook for example.com/v1, Kind=Widget failed: connection refused",
        (RefuserKind.CONVERSION_WEBHOOK, "Widget", "connection refused"),
    ),
    (
        'admission webhook "outer" denied the request: exceeded quota: inner, used: 1',
        (RefuserKind.WEBHOOK, "outer", "exceeded quota: inner, used: 1"),
    ),
]


@pytest.mark.parametrize(("text", "expected"), TEXTS)
def test_refuser_and_message_are_found(text, expected):
    refusal = find_refusal(text)

    assert (refusal.kind, refusal.name, refusal.message) == expected
    assert "`kubectl " in refusal.describe()


@pytest.mark.parametrize("text", [text for text, _ in TEXTS])
def test_refusal_travels_with_its_error_whatever_the_wording(text):
    refusal = find_refusal(text)

    with pytest.raises(PermanentError) as raised:
        try:
            raise with_refusal(TemporaryError("any wording"), refusal)
        except TemporaryError:
            raise PermanentError("another wording") from None

    assert Cause.from_error(raised.value).refusal == refusal


def test_outage_during_the_handling_of_a_refusal_is_no_refusal():
    outage = TemporaryError("the API server is down")
    outage.__context__ = with_refusal(TemporaryError("refused"), find_refusal(DOWN))

    assert extract_refusal(outage) is None


def test_refusal_is_found_in_a_structured_log_line():
    escaped = DOWN.replace('"', '\\"')

    refusal = find_refusal(f'E1225 kubelet_node_status.go:96] "Unable to register node" err="{escaped}"')

    assert (refusal.name, refusal.unreachable) == ("guard.example.com", True)


@pytest.mark.parametrize(
    "text", ["etcdserver: request timed out", "Too many requests", "Forbidden.RAM User not authorized", ""]
)
def test_outage_is_not_a_refusal(text):
    assert find_refusal(text) is None


def test_long_message_is_shortened_to_fit_name_and_remedy():
    text = find_refusal(f'admission webhook "guard" denied the request: {"no " * 500}').describe(
        "cannot delete node a: "
    )

    assert len(text) == MAX_TEXT_LENGTH
    assert text.startswith('cannot delete node a: admission webhook "guard" denied the request: no no')
    assert text.endswith("-o yaml`")


def test_reference_to_a_log_stays_at_the_end():
    log = "; log: `wdrip logs c1 20260102-101500-join-cluster-ab12`"

    text = Cause(refusal=find_refusal(DOWN)).describe("cannot join: ", DOWN + log)

    assert text.endswith(f"-o yaml`{log}")
    assert text.count("wdrip logs") == 1
