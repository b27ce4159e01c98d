"""Which objects a request selects, and which backup has them."""

import pytest

from tests.objects.items import RESOURCES, TERMINATING, item
from wdrip.errors import InvalidInput
from wdrip.models.objects.requests import FindRequest
from wdrip.planning.objects.search import describe_missing_objects, scan_objects
from wdrip.planning.objects.selection import parse_selector, resolve_selection
from wdrip.planning.workloads.scheduling import selects

SERVED = list(RESOURCES.values())
SHOP = item("Namespace", "shop")


@pytest.mark.parametrize(
    "written", ["deploy", "Deployment", "deployments", "deployment.apps", "deployments.v1.apps"]
)
def test_a_kind_is_spelled_as_for_kubectl(written):
    assert resolve_selection(FindRequest(cluster="c", resources=[written]), SERVED).whole == {
        "deployments.apps"
    }


def test_a_custom_kind_does_not_hide_kubernetes_own():
    custom = RESOURCES["Deployment"].model_copy(update={"group": "a.example.com"})
    for served in ([custom, *SERVED], [*SERVED, custom]):
        assert resolve_selection(FindRequest(cluster="c", resources=["deploy"]), served).whole == {
            "deployments.apps"
        }


@pytest.mark.parametrize(
    ("text", "matches"),
    [
        ("app=web", True),
        ("app == web, example.com/tier", True),
        ("app!=web", False),
        ("other!=web,!other", True),
        ("app in (db, web),app notin (x,y)", True),
        ("app notin (web)", False),
        ("example.com/tier=", True),
        ("!app", False),
    ],
)
def test_label_selectors(text, matches):
    assert selects(parse_selector(text), {"app": "web", "example.com/tier": ""}) is matches


@pytest.mark.parametrize("text", ["a=b,", "=b", "!a=b", "a in b", "a in (b", "a b", "a=商店"])
def test_a_malformed_selector_is_rejected(text):
    with pytest.raises(InvalidInput, match="--selector"):
        parse_selector(text)


@pytest.mark.parametrize(
    ("backup", "resources", "lack"),
    [
        ([SHOP, item("Secret", "a")], [], ""),
        ([SHOP, item("ConfigMap", "kube-root-ca.crt")], [], "nothing is selected"),
        ([SHOP], ["ns/shop"], ""),
        ([SHOP, item("Secret", "a", "other")], ["secrets"], "nothing is selected"),
        (
            [SHOP, item("Secret", "a"), item("Secret", "b", metadata=TERMINATING)],
            ["secret/a", "secret/b"],
            "there is no secrets/b",
        ),
        ([SHOP], ["carts"], "carts.example.com cannot be read: no webhook"),
    ],
)
def test_what_a_backup_lacks(backup, resources, lack):
    selection = resolve_selection(FindRequest(cluster="c", namespace="shop", resources=resources), SERVED)
    pairs = [(RESOURCES[found["kind"]], found) for found in backup]
    scan = scan_objects(selection, SERVED, lambda only: [pair for pair in pairs if pair[0].name in only])
    assert describe_missing_objects(selection, scan, {"carts.example.com": "no webhook"}) == lack
