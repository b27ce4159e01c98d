"""etcd's keys and values name objects, and show when their deletion began."""

from datetime import UTC, datetime

import pytest

from tests.deltas import delete, put
from tests.objects.items import RESOURCES
from wdrip.planning.objects.changes import LOOKBACK, Pattern, find_deletion, list_changes, parse_patterns
from wdrip.planning.objects.storage import parse_key, read_deletion_timestamp, read_ownership

NOW = datetime(2026, 1, 1, tzinfo=UTC)
MARKED = b'{"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}'
KEYS = {
    "ns": "/registry/namespaces/shop",
    "crd": "/registry/apiextensions.k8s.io/customresourcedefinitions/carts.example.com",
    "a": "/registry/example.com/carts/shop/a",
    "b": "/registry/example.com/carts/shop/b",
}


@pytest.mark.parametrize(
    ("key", "argument", "namespace"),
    [
        ("services/specs/shop/web", "svc/web", "shop"),
        ("services/endpoints/shop/web", "endpoints", "shop"),
        ("minions/10.0.0.1.i-a", "node/10.0.0.1.i-a", ""),
        ("ingress/shop/web", "Ingress.v1.networking.k8s.io", "shop"),
        ("networkpolicies/shop/web", "pods,networkpolicy", "shop"),
        ("deployments/shop/web", "all", "shop"),
        ("serving.knative.dev/services/shop/web", "service.serving.knative.dev/web", "shop"),
        ("alibabacloud.com/nodepools/web", "nodepool", ""),
    ],
)
def test_a_key_is_found_by_the_words_of_kubectl(key, argument, namespace):
    ref = parse_key(f"/registry/{key}".encode())
    assert ref.namespace == namespace
    assert any(pattern.matches(ref) for pattern in parse_patterns("shop", [argument]))
    assert not any(
        pattern.matches(ref) for pattern in parse_patterns("", ["secrets", "services.example.com"])
    )


def test_a_served_kind_is_not_confused_with_a_custom_one_of_its_name():
    assert not Pattern(RESOURCES["Service"]).matches(parse_key(b"/registry/example.com/services/shop/web"))


@pytest.mark.parametrize("key", [b"/registry/ranges/serviceips", b"/registry/health", b"/other/a/b", b"\xff"])
def test_other_keys_are_no_objects(key):
    assert parse_key(key) is None


def protobuf(metadata):
    for tag in (b"\x0a", b"\x12"):
        metadata = tag + bytes([len(metadata)]) + metadata
    return b"k8s\0\x0a\x0f\x0a\x02v1\x12\x09Namespace" + metadata


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (protobuf(b"\x0a\x04shop\x38\x07\x4a\x08\x08\x80\xf2\xd6\xca\x06\x10\x00"), NOW),
        (protobuf(b"\x0a\x04shop\x38\x07\x42\x08\x08\x80\xf2\xd6\xca\x06\x10\x00"), None),
        (protobuf(b"\x4a\x08\x08\x80"), None),
        (MARKED, NOW),
        (b'{"metadata": {}, "spec": %s}' % MARKED, None),
        (b"k8s:enc:secretbox:v1:key:\xff", None),
    ],
)
def test_only_the_objects_own_deletion_timestamp_counts(value, expected):
    assert read_deletion_timestamp(value) == expected


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (
            protobuf(b"\x38\x07\x6a\x06\x1a\x01a\x22\x01u\x6a\x03\x22\x01v\x72\x06orphan"),
            (("u", "v"), ("orphan",)),
        ),
        (protobuf(b"\x0a\x04shop"), ((), ())),
        (
            b'{"metadata": {"ownerReferences": [{"uid": "u"}], "finalizers": ["orphan"]}}',
            (("u",), ("orphan",)),
        ),
        (b'{"metadata": 1}', None),
        (b"k8s:enc:secretbox:v1:key:\xff", None),
    ],
)
def test_owners_and_finalizers_are_read_unless_they_are_encrypted(value, expected):
    assert read_ownership(value) == expected


def play(history):
    """In a history, `+` creates an object, `~` writes it as terminating, and `-` deletes it."""
    verbs = {"+": put, "-": delete, "~": lambda *where: put(*where, MARKED, created=1)}
    return list_changes(verbs[step[0]](10 + n, NOW, KEYS[step[1:]]) for n, step in enumerate(history.split()))


@pytest.mark.parametrize(
    ("history", "targets", "position"),
    [
        ("~ns -a ~ns -ns", "ns/shop", 0),
        ("+a -a +a ~a ~a -a", "cart/a", 3),
        ("+a ~ns -a", "cart/a", 1),
        ("+a ~crd -a -crd", "cart/a", 1),
        ("~ns -ns +ns +a -a", "cart/a", 4),
        ("-b ~ns -a", "ns/shop cart/a cart/b", 0),
        ("-a +a", "cart/a", None),
        ("-a", "cart/a cart/b", None),
    ],
)
def test_the_beginning_of_the_last_deletion_is_found(history, targets, position):
    found = find_deletion(play(history), parse_patterns("shop", targets.split()))
    assert (found and found.first.revision - 10) == position


@pytest.mark.parametrize(
    ("history", "missing", "existing", "position"),
    [
        ("-a +a -a +a", "", "cart/a", 2),
        ("~crd -a -crd +crd +a", "", "cart/a", 0),
        ("-a -b +a +b", "", "cart/a cart/b", 0),
        ("-a +a -b +b", "", "cart/a cart/b", 2),
        ("-a +a", "", "cart/a cart/b", 0),
        ("-a -b +a", "cart/b", "cart/a", 0),
        ("-a +a -b", "cart/b", "cart/a", 2),
        ("-b -a +a", "cart/b", "cart/a", 0),
        ("+a", "", "cart/a", None),
    ],
)
def test_the_deletion_of_restored_objects_is_found(history, missing, existing, position):
    targets = [[Pattern("cart", "shop", one[-1]) for one in group.split()] for group in (missing, existing)]
    found = find_deletion(play(history), *targets)
    assert (found and found.first.revision - 10) == position


@pytest.mark.parametrize(
    ("history", "certain"), [("~crd -crd", True), ("-crd", False), ("~crd +a -crd", False)]
)
def test_older_deltas_are_needed_if_a_deletion_began_before_those_that_were_read(history, certain):
    found = find_deletion(play(history), [Pattern("crd")], [Pattern("cart", "shop", "a")])
    assert found.is_certain(NOW - LOOKBACK) is certain
