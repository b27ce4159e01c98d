"""Admission rules that would block a recovered cluster forever are reported, with a remedy."""

import json
import shlex

import pytest

from activities.api.admission import fail_on_refusal, find_blocking_rule, find_deadlock
from tests.activities.scripted import ScriptedApi, node_item
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.base.text import MAX_TEXT_LENGTH

DOWN = TemporaryError(
    'Internal error occurred: failed calling webhook "guard.example.com": failed to call webhook: '
    'Post "https://guard.guard.svc:443/?timeout=10s": no endpoints available for service "guard"'
)
DENIED = PermanentError('admission webhook "guard.example.com" denied the request: no')
POLICY = PermanentError("ValidatingAdmissionPolicy 'frozen' with binding 'frozen' denied request: no")
IGNORE = (
    "kubectl patch validatingwebhookconfiguration guard "
    """-p '{"webhooks":[{"name":"guard.example.com","failurePolicy":"Ignore"}]}'"""
)


def guarded(error: Exception, *refused: str) -> ScriptedApi:
    """A cluster whose webhook raises the error for paths that contain one of these."""

    def admit(path, manifest):
        if any(part in path for part in refused):
            raise error

    webhook = {
        "name": "guard.example.com",
        "clientConfig": {"service": {"namespace": "guard", "name": "guard"}},
    }
    rules = {"validatingwebhookconfigurations": [{"metadata": {"name": "guard"}, "webhooks": [webhook]}]}
    return ScriptedApi(admission_rules=rules, admit=admit)


@pytest.mark.parametrize(
    ("error", "refused", "what", "command"),
    [
        (DOWN, ("/",), "blocks its own pods", IGNORE),
        (DOWN, ("/v1/nodes", "/kube-system/"), "blocks every new Node", IGNORE),
        (DOWN, ("/csinodes",), "blocks every new Node", IGNORE),
        (DOWN, ("/kube-system/",), "blocks the pods of kube-system", IGNORE),
        (
            DENIED,
            ("/v1/nodes",),
            "denies every new Node",
            "kubectl delete validatingwebhookconfiguration guard",
        ),
        (
            POLICY,
            ("/v1/nodes",),
            "blocks every new Node",
            "kubectl describe validatingadmissionpolicy frozen",
        ),
    ],
)
def test_blocking_rule_is_reported_with_the_command_that_removes_it(error, refused, what, command):
    found = find_deadlock(guarded(error, *refused))
    assert (found.health.ok, found.health.reason) == (False, "AdmissionBlocks")
    assert what in found.problem
    assert command in found.remedy
    assert len(found.message) <= MAX_TEXT_LENGTH


@pytest.mark.parametrize(
    "api", [guarded(DOWN), guarded(DENIED, "/pods"), guarded(TemporaryError("slow"), "/")]
)
def test_webhook_that_admits_or_only_denies_the_probe_pod_is_not_reported(api):
    assert find_blocking_rule(api) is None


def test_a_webhook_that_exempts_its_pods_by_their_labels_does_not_block_them():
    api = guarded(DOWN)

    def admit(path, manifest):
        if "/guard/" in path and manifest["metadata"]["labels"] != {"app": "guard"}:
            raise DOWN

    api.admit = admit
    assert find_blocking_rule(api) is None


def test_webhook_that_blocks_the_pod_network_is_reported():
    api = guarded(DOWN, "/calico-system/")
    pods = {"template": {"spec": {"hostNetwork": True}}}
    api.manages_pod_network = False
    api.list_daemon_sets = lambda: [{"metadata": {"namespace": "calico-system"}, "spec": pods}]
    assert "calico-system" in find_blocking_rule(api).message


def test_rule_that_requires_real_node_labels_is_not_reported():
    def admit(path, manifest):
        if manifest["kind"] == "Node" and "kubernetes.io/hostname" not in manifest["metadata"]["labels"]:
            raise DENIED

    api = guarded(DENIED)
    api.admit, api.node_items["n"] = admit, node_item("n")
    api.node_items["n"]["metadata"]["labels"] = {"kubernetes.io/hostname": "n"}
    assert find_blocking_rule(api) is None


def test_a_webhook_that_is_down_fails_the_activity_and_an_outage_does_not():
    with pytest.raises(PermanentError, match=r"guard\.example\.com"), fail_on_refusal():
        raise DOWN
    with pytest.raises(TemporaryError), fail_on_refusal():
        raise TemporaryError("connection refused")


def neighbours(blocked_by: dict[str, str]) -> ScriptedApi:
    """Webhooks that are down, each in the namespace of its name. blocked_by: by namespace, the webhook that
    refuses its pods."""

    def admit(path, manifest):
        for namespace, webhook in blocked_by.items():
            if f"/namespaces/{namespace}/" in path:
                raise TemporaryError(f'failed calling webhook "{webhook}": no endpoints available')

    configurations = [
        {
            "metadata": {"name": name},
            "webhooks": [{"name": name, "clientConfig": {"service": {"namespace": name, "name": name}}}],
        }
        for name in ("guard", "mesh")
    ]
    return ScriptedApi(admission_rules={"validatingwebhookconfigurations": configurations}, admit=admit)


def test_webhooks_that_block_each_others_pods_are_reported():
    found = find_blocking_rule(neighbours({"guard": "mesh", "mesh": "guard"}))
    assert "pods of mesh" in found.message
    assert "kubectl patch validatingwebhookconfiguration guard" in found.message


def test_webhook_that_depends_on_one_that_can_start_is_not_reported():
    assert find_blocking_rule(neighbours({"guard": "mesh"})) is None


VALIDATING, MUTATING = "validatingwebhookconfiguration", "mutatingwebhookconfiguration"
LONG = "guard." + "x" * 40 + ".example.com"


@pytest.mark.parametrize(
    ("is_down", "webhooks", "verb", "left"),
    [
        (True, {VALIDATING: ["guard", "images"]}, "patch", 2),
        (True, {VALIDATING: [LONG]}, "edit", 1),
        (False, {VALIDATING: ["guard"], MUTATING: ["sidecars"]}, "delete", 1),
        (False, {VALIDATING: ["guard", "images"]}, "edit", 2),
        (False, {MUTATING: ["guard"], VALIDATING: ["guard"]}, "edit", 2),
    ],
    ids=["down", "down, with a long name", "denies", "denies, beside another", "denies, with a namesake"],
)
def test_the_advised_command_unblocks_the_cluster_and_deletes_no_other_webhook(is_down, webhooks, verb, left):
    """The first webhook is the cause."""
    hooks = {kind: [{"name": name} for name in names] for kind, names in webhooks.items()}
    rules = {f"{kind}s": [{"metadata": {"name": "policy"}, "webhooks": hooks[kind]}] for kind in hooks}
    kind, (cause, *_) = next(iter(hooks.items()))

    def admit(path, manifest):
        if not rules[f"{kind}s"] or manifest["kind"] != "Node" or cause.get("rules") == []:
            return
        if not is_down:
            raise PermanentError(f'admission webhook "{cause["name"]}" denied the request: no')
        if cause.get("failurePolicy") != "Ignore":
            raise TemporaryError(f'failed calling webhook "{cause["name"]}": no endpoints available')

    api = ScriptedApi(admission_rules=rules, admit=admit)
    message = find_blocking_rule(api).message
    command = shlex.split(message.partition(": kubectl ")[2])
    assert command[0] == verb
    assert ("admits requests unchecked" in message) == is_down

    match command:
        case ["delete", target, "policy"]:
            assert "delete the webhook" in message
            rules[f"{target}s"].clear()
        case ["patch", target, "policy", "-p", patch]:
            (change,) = json.loads(patch)["webhooks"]
            next(hook for hook in hooks[target] if hook["name"] == change["name"]).update(change)
        case ["edit", target, "policy"] if target == kind and "set failurePolicy: Ignore" in message:
            cause["failurePolicy"] = "Ignore"
        case ["edit", *objects] if f"{kind}/policy" in objects and "exclude Nodes from its rules" in message:
            cause["rules"] = []

    assert find_blocking_rule(api) is None
    assert sum(len(found["webhooks"]) for listed in rules.values() for found in listed) == left
