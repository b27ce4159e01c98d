"""A restore does not make controllers destroy, repeat or take over anything."""

import pytest

from tests.objects.items import TERMINATING, annotated, item, owned_by
from tests.objects.plans import JOB, SHOP, export, plan
from wdrip.planning.objects.content import truncate_before_values
from wdrip.planning.objects.rules.rollouts import describe_missing_claim

FINALIZER = {"finalizers": ["example.com/clean-up"]}
BALANCER = {"annotations": {"service.beta.kubernetes.io/alibaba-cloud-loadbalancer-id": "lb-1"}}


def planned(found, live=(), **fields):
    (step,) = plan([found], live, namespace="shop", **fields).values()
    return step.planned


def stateful_set(replicas, when_scaled="Delete", **spec):
    policy = {"persistentVolumeClaimRetentionPolicy": {"whenScaled": when_scaled}}
    claims = {"volumeClaimTemplates": [{"metadata": {"name": "data"}}]}
    return item("StatefulSet", "db", spec={"replicas": replicas} | policy | claims | spec)


@pytest.mark.parametrize(
    "found",
    [
        item("Ingress", "web", spec={"rules": [{"host": "shop.example.com"}]}),
        item("Service", "web", metadata=BALANCER, spec={"type": "LoadBalancer"}),
        item("Service", "web", spec={"externalIPs": ["192.0.2.1"]}),
        item("CronJob", "invoices", spec={}),
        item("Job", "migrate", spec=JOB),
        item("Secret", "release", type="helm.sh/release.v1"),
        item(
            "Service",
            "web",
            metadata=annotated({"external-dns.alpha.kubernetes.io/hostname": "a.b"}),
            spec={},
        ),
        item("IngressRoute", "web"),
        item("Cart", "bucket", metadata=annotated({"crossplane.io/external-name": "b"}) | FINALIZER),
        item("Cart", "bucket", metadata=FINALIZER, spec={"externalName": "b"}),
        item("Endpoints", "db", subsets=[{"addresses": [{"targetRef": {"kind": "Pod"}}]}]),
        item("EndpointSlice", "db", endpoints=[{"targetRef": {"kind": "Pod"}}]),
    ],
)
def test_a_copy_does_not_compete_with_its_original_unless_named(found):
    dying = item("Namespace", "shop", metadata=TERMINATING)
    assert planned(found, [SHOP], to_namespace="copy").action == "skip"
    assert planned(found, [SHOP], to_namespace="copy", resources=[found["kind"]]).action == "create"
    assert planned(found, [dying], to_namespace="copy").action == "create"
    assert planned(found, [SHOP]).action == "create"


@pytest.mark.parametrize(
    "found",
    [
        item("Cart", "load-dump", status={"completionTime": "2026-01-01T00:00:00Z"}),
        item("Cart", "load-dump", status={"conditions": [{"type": "Complete", "status": "True"}]}),
        item("Cart", "load-dump", status={"finished": True}),
        item("Cart", "load-dump", status={"phase": "Succeeded"}),
        item("Cart", "load-dump", status={"state": "completed"}),
        item("Cart", "load-dump", status={"phase": "Successful"}),
        item("CartRestore", "load-dump", status={"state": "ready"}),
        item("CertificateRequest", "by-hand", status={"certificate": "x"}),
        item("VolumeSnapshot", "monday", spec={"source": {"persistentVolumeClaimName": "data"}}),
    ],
)
def test_an_operators_finished_task_runs_again_only_if_named(found):
    assert planned(found).action == "skip"
    assert export([found]) == {}
    assert planned(found, resources=[found["kind"]]).warnings
    assert planned(found, resources=[f"{found['kind']}/{found['metadata']['name']}"]).action == "create"


def test_a_repeated_restore_does_not_wait_for_an_owner_that_is_left_out():
    task = item("Cart", "load-dump", status={"completionTime": "2026-01-01T00:00:00Z"})
    backup = [task, item("Secret", "log", metadata=owned_by(task))]
    assert plan(backup, [item("Secret", "log")], namespace="shop")["Secret/log"].planned.action == "skip"


@pytest.mark.parametrize(
    "status",
    [
        {"phase": "Failed"},
        {"completed": 3},
        {"finishedAt": None},
        "ready",
        {"finished": False},
        {"conditions": [{"type": "Complete", "status": "False"}, "odd"], "state": {}},
    ],
)
def test_a_custom_resource_without_an_end_time_is_restored(status):
    assert planned(item("Cart", "db", status=status)).action == "create"


def test_an_installed_database_and_a_schedule_are_not_finished_tasks():
    database = item("Cart", "db", status={"status": "Completed"})
    nightly = item("Cart", "nightly", spec={"schedule": "@daily"}, status={"phase": "Succeeded"})
    backup = [database, nightly, item("StatefulSet", "db", metadata=owned_by(database), spec={})]
    assert {step.planned.action for step in plan(backup, namespace="shop").values()} == {"create"}


def test_the_plan_warns_of_a_copy_with_a_finalizer():
    found = item("Cart", "topic", metadata=FINALIZER)
    assert "finalizer" in planned(found, [SHOP], to_namespace="copy").warnings[0]
    assert planned(found, [SHOP]).warnings == ()


def test_the_plan_says_that_a_pod_with_a_task_starts_again():
    assert "starts again" in planned(item("Pod", "migrate", spec={"restartPolicy": "Never"})).message


@pytest.mark.parametrize(
    ("old", "live", "action"),
    [
        (stateful_set(3), stateful_set(5), "refuse"),
        (stateful_set(3), stateful_set(3, ordinals={"start": 1}), "refuse"),
        (stateful_set(3, "Retain"), stateful_set(5), "overwrite"),
        (stateful_set(3), stateful_set(1), "overwrite"),
    ],
)
def test_overwriting_a_stateful_set_deletes_no_claim(old, live, action):
    assert planned(old, [live], overwrite=True).action == action


def test_the_plan_says_that_an_overwritten_service_loses_its_load_balancer():
    old, live = (item("Service", "web", spec={"type": kind}) for kind in ("ClusterIP", "LoadBalancer"))
    assert "loses its load balancer" in planned(old, [live], overwrite=True).message
    assert planned(live, [old], overwrite=True).message == ""


def test_a_stateful_set_waits_only_for_its_own_claims():
    others = [("other", "data-db-0"), ("shop", "data-db-old"), ("shop", "data-db-2-0")]
    assert describe_missing_claim(stateful_set(1), others) == ""
    assert "data-db-0" in describe_missing_claim(stateful_set(1), [*others, ("shop", "data-db-0")])


@pytest.mark.parametrize(
    ("reason", "quote"),
    [
        ('Job.batch "j" is invalid: spec.template: Invalid value', ': {"env":"hunter2"}: field is immutable'),
        ('Pod "p" is invalid: spec: Forbidden: pod updates may not change fields', '\n- Value: "hunter2"'),
        ('admission webhook "guard" denied the request', ": hunter2 is weak"),
        ("ValidatingAdmissionPolicy 'p' with binding 'b' denied request", ": hunter2"),
        ('Internal error occurred: failed calling webhook "guard"', ": hunter2"),
        ('pods "p" is forbidden: exceeded quota: q, requested: pods=1, used: pods=9, limited: pods=9', ""),
    ],
)
def test_a_reason_ends_where_the_server_may_quote_the_object(reason, quote):
    assert truncate_before_values(reason + quote) == reason + (" …" if quote else "")
