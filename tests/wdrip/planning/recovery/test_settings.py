"""Which settings a recovered cluster takes from its backup."""

import pytest

from tests.activities.recovery.backups import with_kubernetes
from tests.world.examples import example_config
from wdrip.models.cluster.record import ClusterRecord, Phase, Versions
from wdrip.nodes.api_server import api_server_arguments, api_server_files
from wdrip.planning.recovery.settings import list_differences, merge_settings

PLAIN = ClusterRecord(
    name="c1",
    uid="u",
    provider="p",
    region="r",
    phase=Phase.RUNNING,
    config=example_config("c1"),
    asked=Versions(kubernetes="1", etcd="1", runtime="1"),
    created="2026-01-01T00:00:00Z",
    updated="2026-01-01T00:00:00Z",
)


def policy(level):
    return {"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [{"level": level}]}


def recovered(old, new):
    source, target = with_kubernetes(PLAIN, **old), with_kubernetes(PLAIN, **new)
    settings = merge_settings(target, source, encrypted=False, packages=())
    found = list_differences(target, source, settings, encrypted=False)
    return settings.kubernetes, {item.setting: item.from_backup for item in found}


@pytest.mark.parametrize(
    ("program", "argument"),
    [
        ("apiServer", "service-account-issuer"),
        ("apiServer", "service-account-jwks-uri"),
        ("apiServer", "api-audiences"),
        ("apiServer", "service-node-port-range"),
        ("apiServer", "runtime-config"),
        ("apiServer", "feature-gates"),
        ("apiServer", "disable-admission-plugins"),
        ("controllerManager", "feature-gates"),
        ("controllerManager", "controllers"),
        ("scheduler", "feature-gates"),
    ],
)
@pytest.mark.parametrize(("old", "new"), [("old", "new"), ("old", None), (None, "new")])
def test_an_argument_that_data_depends_on_is_the_backups_also_where_it_is_unset(program, argument, old, new):
    def settings(value):
        return {program: {"extraArgs": {argument: value} if value else {}}}

    kubernetes, shown = recovered(settings(old), settings(new))
    assert kubernetes.model_dump()[program] == settings(old)[program]
    assert shown == {f"kubernetes.{program}.extraArgs.{argument}": True}


def test_oidc_and_audit_policy_of_the_target_stay_where_the_backup_has_none():
    new = {"oidc": {"issuerUrl": "https://new.example", "clientId": "new"}, "auditPolicy": policy("Metadata")}
    kubernetes, shown = recovered({}, new)
    assert kubernetes == with_kubernetes(PLAIN, **new).config.kubernetes
    assert shown["kubernetes.auditPolicy"] is shown["kubernetes.oidc.issuerUrl"] is False


def test_oidc_is_not_mixed_from_both_clusters():
    old = {"oidc-issuer-url": "https://old.example", "oidc-client-id": "old"}
    new = {
        "oidc": {"issuerUrl": "https://new.example", "clientId": "new", "groupsClaim": "groups"},
        "apiServer": {"extraArgs": {"oidc-required-claim": "team=new"}},
    }
    assert api_server_arguments(recovered({"apiServer": {"extraArgs": old}}, new)[0]) == old


def test_two_audit_policies_with_as_many_rules_differ():
    kubernetes, shown = recovered({"auditPolicy": policy("Request")}, {"auditPolicy": policy("Metadata")})
    assert shown == {"kubernetes.auditPolicy": True}
    assert '"Request"' in "".join(api_server_files(kubernetes).values())


def test_the_first_master_has_the_kubelet_settings_that_later_nodes_read_from_the_backup():
    kubernetes, _ = recovered({"kubelet": {"maxPods": 20}}, {"kubelet": {"maxPods": 100, "podPidsLimit": 9}})
    assert kubernetes.kubelet == {"maxPods": 20}


def test_machines_get_the_images_of_the_restored_add_ons_that_the_bucket_has():
    source = PLAIN.model_copy(update={"addon_packages": ["metrics", "gone"]})
    settings = merge_settings(PLAIN, source, encrypted=False, packages=["metrics", "other"])
    assert settings.applied_to(PLAIN).addon_packages == ["metrics"]
