"""What a restore plans for the objects of a backup."""

import pytest

from tests.objects.items import TERMINATING, item, owned_by
from tests.objects.plans import JOB, SHOP, actions, plan


def test_what_is_needed_comes_first_and_is_never_overwritten():
    crd = item("CustomResourceDefinition", "carts.example.com", spec={"old": True})
    backup = [
        item("Cart", "a"),
        item("Secret", "s"),
        SHOP,
        crd,
        item("CustomResourceDefinition", "other.example.com"),
    ]
    assert list(plan(backup, namespace="shop")) == [
        "CustomResourceDefinition/carts.example.com",
        "Namespace/shop",
        "Secret/s",
        "Cart/a",
    ]
    assert actions(plan(backup, [SHOP, crd | {"spec": {}}], resources=["carts"], overwrite=True)) == {
        "Cart/a": "create"
    }


DANGEROUS = [
    item("NodePool", "pool"),
    item("ValidatingWebhookConfiguration", "guard"),
    item("ConfigMap", "coredns", "kube-system"),
    item("CustomResourceDefinition", "nodepools.alibabacloud.com"),
]


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"all_namespaces": True}, []),
        ({"resources": ["cm,crd"]}, []),
        ({"selector": "!x"}, []),
        ({"namespace": "kube-system"}, ["ConfigMap/coredns"]),
        ({"resources": ["cm/coredns"]}, ["ConfigMap/coredns"]),
        (
            {"resources": ["nodepools"]},
            ["CustomResourceDefinition/nodepools.alibabacloud.com", "NodePool/pool"],
        ),
        ({"resources": ["validatingwebhookconfiguration/guard"]}, ["ValidatingWebhookConfiguration/guard"]),
    ],
)
def test_the_cluster_itself_is_restored_only_when_named(fields, expected):
    assert (
        list(plan([*DANGEROUS, item("Node", "n"), item("Lease", "l"), item("Event", "e")], **fields))
        == expected
    )


CART = item("Cart", "operated")


@pytest.mark.parametrize(
    ("found", "action"),
    [
        (item("Pod", "p", metadata=owned_by(CART), spec={}), "skip"),
        (item("Pod", "p", spec={}, status={"phase": "Succeeded"}), "skip"),
        (item("Pod", "p", spec={}, status={"phase": "Running"}), "create"),
        (item("Secret", "s", metadata=owned_by(CART)), "create"),
        (item("Secret", "s", type="kubernetes.io/service-account-token"), "skip"),
        (item("Secret", "s", type="bootstrap.kubernetes.io/token"), "skip"),
        (item("Secret", "s", metadata=TERMINATING), "skip"),
        (item("ConfigMap", "kube-root-ca.crt"), "skip"),
        (
            item(
                "ConfigMap", "c", metadata={"annotations": {"control-plane.alpha.kubernetes.io/leader": ""}}
            ),
            "skip",
        ),
        (item("ServiceAccount", "default", secrets=[{"name": "default-token-abcde"}]), "skip"),
        (item("ServiceAccount", "odd", secrets=[{}]), "create"),
        (item("ServiceAccount", "default", automountServiceAccountToken=False), "create"),
        (
            item(
                "Endpoints",
                "e",
                metadata={"managedFields": [{"manager": "kube-controller-manager"}]},
                subsets=[1],
            ),
            "skip",
        ),
        (item("Endpoints", "e", subsets=[1]), "create"),
        (item("Job", "j", spec=JOB, status={"conditions": [{"type": "Failed", "status": "True"}]}), "skip"),
        (item("Job", "j", spec=JOB, status={"conditions": [{"type": "Complete", "status": "True"}]}), "skip"),
        (item("Job", "j", metadata=owned_by(item("Job", "c") | {"kind": "CronJob"}), spec=JOB), "skip"),
        (item("Job", "j", spec=JOB, status={"active": 1}), "create"),
    ],
)
def test_which_objects_are_left_out(found, action):
    assert list(actions(plan([found], namespace="shop")).values()) == [action]


def test_a_job_loses_the_selector_of_its_old_uid():
    content = plan([item("Job", "j", spec=JOB)], namespace="shop")["Job/j"].content
    assert content["spec"] == {"template": {"metadata": {"labels": {"job-name": "j"}}}}


def test_a_pod_of_an_old_version_loses_its_node_and_token():
    mounts = [{"name": "default-token-abcde", "mountPath": "/var/run/secrets/kubernetes.io/serviceaccount"}]
    spec = {
        "nodeName": "n",
        "containers": [{"volumeMounts": mounts}],
        "volumes": [{"name": mounts[0]["name"]}],
    }
    assert plan([item("Pod", "p", spec=spec)], namespace="shop")["Pod/p"].content["spec"] == {
        "containers": [{}]
    }


def test_what_exists_is_left_unless_it_differs_and_is_to_be_overwritten():
    same, changed, dying = (item("ConfigMap", name, data={"a": "1"}) for name in ("same", "changed", "dying"))
    live = [
        item("ConfigMap", "same", data={"a": "1"}),
        changed | {"data": {}},
        item("ConfigMap", "dying", metadata=TERMINATING),
    ]
    for overwrite, action in ((False, "skip"), (True, "overwrite")):
        steps = plan([same, changed, dying], live, namespace="shop", overwrite=overwrite)
        assert list(actions(steps).values()) == ["skip", action, "refuse"]


def test_a_terminating_namespace_holds_up_only_its_own_objects():
    backup = [item("Secret", "a"), item("Secret", "b", "other")]
    steps = plan(backup, [item("Namespace", "shop", metadata=TERMINATING)], resources=["secrets"])
    assert actions(steps) == {"Secret/a": "refuse", "Secret/b": "create"}


def test_another_clusters_address_is_not_restored():
    steps = plan(
        [item("ConfigMap", "kube-proxy", "kube-system")], other_cluster=True, namespace="kube-system"
    )
    assert actions(steps) == {"ConfigMap/kube-proxy": "skip"}


def test_subjects_and_owners_move_with_their_namespace():
    subjects = [
        {"namespace": "shop", "name": "a"},
        {"name": "system:serviceaccounts:shop"},
        {"name": "system:serviceaccounts:shop2"},
    ]
    binding = item("RoleBinding", "b", metadata=owned_by(CART), subjects=subjects)
    steps = plan([SHOP, binding], [SHOP, binding], namespace="shop", to_namespace="copy")
    assert actions(steps) == {"Namespace/copy": "create", "RoleBinding/b": "create"}
    moved = steps["RoleBinding/b"]
    assert moved.content["subjects"] == [
        {"namespace": "copy", "name": "a"},
        {"name": "system:serviceaccounts:copy"},
        subjects[2],
    ]
    assert moved.owners[0].path == "/apis/example.com/v1/namespaces/copy/carts/operated"


def test_a_service_gives_up_only_what_is_taken():
    web = item(
        "Service", "web", spec={"clusterIP": "10.0.0.1", "ports": [{"nodePort": 30001}, {"nodePort": 30002}]}
    )
    other = item("Service", "other", "x", spec={"clusterIP": "10.0.0.2", "ports": [{"nodePort": 30002}]})
    step = plan([web], [other], namespace="shop")["Service/web"]
    assert step.content["spec"] == {"clusterIP": "10.0.0.1", "ports": [{"nodePort": 30001}, {}]}
    assert step.planned.message == "gives up node port 30002: x/other has it"


def volume(name="v", policy="Retain", phase="Bound", claim="data", disk="d-1", **source):
    reference = {"namespace": "shop", "name": claim, "uid": "old"}
    spec = (source or {"csi": {"driver": "disk", "volumeHandle": disk}}) | {"claimRef": reference}
    return item(
        "PersistentVolume",
        name,
        spec=spec | {"persistentVolumeReclaimPolicy": policy},
        status={"phase": phase},
    )


BOUND = {"annotations": {"pv.kubernetes.io/bind-completed": "yes"}}
CLAIM = item("PersistentVolumeClaim", "data", metadata=BOUND, spec={"volumeName": "v"})


@pytest.mark.parametrize(
    ("old", "live", "fields", "message"),
    [
        (volume(), [volume(phase="Released")], {}, "with its volume v"),
        (
            volume(),
            [volume(phase="Released")],
            {"to_namespace": "copy"},
            "with its volume v; a later restore of shop cannot use that volume",
        ),
        (volume(), [], {}, "with its volume v, which was gone"),
        (volume(policy="Delete"), [], {"other_cluster": True}, "with its volume v, which was gone"),
        (volume(policy="Delete"), [], {}, "volume v is gone (its reclaim policy was Delete)"),
        (volume(), [volume(policy="Delete", phase="Released")], {}, "(its reclaim policy is Delete)"),
        (volume(), [volume()], {"to_namespace": "copy"}, "volume v belongs to claim shop/data"),
        (volume(), [volume(claim="other", phase="Released")], {}, "volume v belongs to claim shop/other"),
        (
            volume(),
            [volume(disk="d-2", phase="Released")],
            {},
            "volume v is gone, and a different volume now has its name",
        ),
        (volume(), [volume("imported")], {}, "volume v is gone, and imported has its storage now"),
        (volume(hostPath={}), [], {"other_cluster": True}, "volume v is on a machine of the other cluster"),
    ],
)
def test_a_claim_gets_its_volume_again_or_names_it(old, live, fields, message):
    steps = plan([CLAIM, old], live, namespace="shop", **fields)
    claim, is_bound = steps.pop("PersistentVolumeClaim/data"), message.startswith("with ")
    assert claim.planned.message.endswith(message)
    assert ("volumeName" in claim.content["spec"], claim.binding is not None) == (is_bound, is_bound)
    assert "annotations" not in claim.content["metadata"]
    created = [step.content["spec"] for step in steps.values()]
    assert len(created) == (is_bound and not live)
    assert all(
        spec["persistentVolumeReclaimPolicy"] == "Retain" and "uid" not in spec["claimRef"]
        for spec in created
    )


def test_a_claim_that_was_made_again_with_another_volume_is_pointed_out():
    steps = plan(
        [CLAIM, volume()], [CLAIM | {"spec": {"volumeName": "empty"}}], namespace="shop", overwrite=True
    )
    assert [step.planned.message for step in steps.values()] == [
        "it exists, but is not bound to its volume v"
    ]
