"""The cluster's API through the typed client, against a TLS server that demands its certificates."""

import asyncio
import gzip
import json
import socket
import ssl
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace
from typing import IO, Any
from urllib.parse import parse_qs

import pytest
from cryptography import x509

from wdrip.clients.errors import EtcdCheckError, ForbiddenError, NotFoundError, UnreadableError
from wdrip.clients.kubernetes import api as kubernetes
from wdrip.clients.kubernetes import transport
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.objects.nodes import node_state
from wdrip.clients.kubernetes.stream import ClusterStream, StreamError
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.api.definitions import master_set_crd
from wdrip.models.api.resources import default_node_pool
from wdrip.models.base.refusal import extract_refusal
from wdrip.security import pki
from wdrip.security.bundle import SecretsBundle

_NODE_INFO = (
    *("architecture", "bootID", "containerRuntimeVersion", "kernelVersion", "kubeProxyVersion"),
    *("kubeletVersion", "machineID", "operatingSystem", "osImage", "systemUUID"),
)


def node(ready: str, message: str) -> dict[str, Any]:
    return {
        "metadata": {"name": "192.168.0.75.i-1"},
        "spec": {"podCIDR": "172.16.0.0/25"},
        "status": {
            "conditions": [{"type": "Ready", "status": ready, "message": message}],
            "nodeInfo": dict.fromkeys(_NODE_INFO, "v1.20.2"),
        },
    }


CRD = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"


class ApiServer:
    """Answers `METHOD path` with (status, body) and remembers who asked what."""

    def __init__(self, url: str) -> None:
        self.url = url
        self.answers: dict[str, tuple[int, Any]] = {}
        self.asked: list[tuple[str, str, Any]] = []
        self.query: dict[str, list[str]] = {}
        """Of the latest request."""
        self.compressed = False
        """Whether it compresses its answers for whoever accepts that."""


@pytest.fixture(scope="module")
def tls(bundle: SecretsBundle, tmp_path_factory: pytest.TempPathFactory) -> ssl.SSLContext:
    folder = tmp_path_factory.mktemp("tls")
    pair = pki.issue_server_and_client(bundle.cluster_ca, "api", ("127.0.0.1",), pki.SESSION_LIFETIME)
    for name, text in (("ca", bundle.cluster_ca.certificate), ("crt", pair.certificate), ("key", pair.key)):
        (folder / name).write_text(text, encoding="ascii")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "crt", folder / "key")
    context.load_verify_locations(folder / "ca")
    context.verify_mode = ssl.CERT_REQUIRED
    return context


@pytest.fixture
def server(tls: ssl.SSLContext) -> Iterator[ApiServer]:
    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def _serve(self) -> None:
            length = int(self.headers.get("Content-Length") or 0)
            body = json.loads(self.rfile.read(length)) if length else None
            path, _, query = self.path.partition("?")
            state.query = parse_qs(query)
            state.asked.append((f"{self.command} {path}", self.headers.get("Content-Type", ""), body))
            status, answer = state.answers.get(f"{self.command} {path}", (404, {"reason": "NotFound"}))
            if callable(answer):
                answer(self.wfile)
                self.close_connection = True
                return
            text = (answer if isinstance(answer, str) else json.dumps(answer)).encode()
            self.send_response(status)
            if state.compressed and self.headers.get("Accept-Encoding") == "gzip":
                text = gzip.compress(text)
                self.send_header("Content-Encoding", "gzip")
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(text)))
            self.end_headers()
            self.wfile.write(text)

        do_GET = do_POST = do_PATCH = do_DELETE = _serve  # noqa: N815 - http.server's names

        def log_message(self, format: str, *args: Any) -> None:  # noqa: A002
            """Say nothing."""

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    state = ApiServer(f"https://127.0.0.1:{server.server_address[1]}")
    thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.005}, daemon=True)
    thread.start()
    try:
        yield state
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


@pytest.fixture(scope="module")
def bundle() -> SecretsBundle:
    """Without key identifiers, as wdrip 0.5.0 made it."""
    add = x509.CertificateBuilder.add_extension

    def add_others(builder, value, critical):
        return builder if isinstance(value, x509.SubjectKeyIdentifier) else add(builder, value, critical)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(x509.CertificateBuilder, "add_extension", add_others)
        return SecretsBundle.new("abcdef.0123456789abcdef")


@pytest.fixture
def api(server: ApiServer, bundle: SecretsBundle) -> Iterator[ClusterApi]:
    with ClusterApi.open(server.url, bundle) as opened:
        yield opened


def test_nodes_are_listed_and_converted(server: ApiServer, api: ClusterApi) -> None:
    server.answers["GET /api/v1/nodes"] = (200, {"apiVersion": "v1", "items": [node("True", "")]})
    (found,) = api.nodes()
    assert (found.name, found.is_ready) == ("192.168.0.75.i-1", True)


def test_missing_node_is_none(api: ClusterApi) -> None:
    assert api.node("192.168.0.75.i-1") is None


def test_node_is_not_ready_until_its_condition_is_true(server: ApiServer, api: ClusterApi) -> None:
    server.answers["GET /api/v1/nodes/n"] = (200, node("False", "no network"))
    found = api.node("n")
    assert found is not None
    assert (found.is_ready, found.not_ready) == (False, "no network")


def test_crd_is_created(server: ApiServer, api: ClusterApi) -> None:
    definition = master_set_crd()
    server.answers[f"POST {CRD}"] = (201, definition)
    api.apply_crd(definition)
    ((call, _, body),) = server.asked
    assert call == f"POST {CRD}"
    assert body == definition


def test_existing_crd_is_updated(server: ApiServer, api: ClusterApi) -> None:
    definition = master_set_crd()
    server.answers[f"POST {CRD}"] = (409, {"reason": "AlreadyExists"})
    server.answers[f"PATCH {CRD}/mastersets.alibabacloud.com"] = (200, definition)
    api.apply_crd(definition)
    call, kind, body = server.asked[-1]
    assert call == f"PATCH {CRD}/mastersets.alibabacloud.com"
    assert "merge-patch" in kind
    assert body == definition


@pytest.mark.parametrize(("status", "established"), [("True", True), ("False", False), (None, False)])
def test_crd_is_established_when_its_condition_is_true(
    server: ApiServer, api: ClusterApi, status: str | None, established: bool
) -> None:
    conditions = [{"type": "Established", "status": status}] if status else []
    definition = {**master_set_crd(), "status": {"conditions": conditions}}
    server.answers[f"GET {CRD}/mastersets.alibabacloud.com"] = (200, definition)
    assert api.is_established("mastersets.alibabacloud.com") is established


def test_object_is_created_only_if_missing(server: ApiServer, api: ClusterApi) -> None:
    path = "/apis/alibabacloud.com/v1/nodepools"
    server.answers[f"POST {path}"] = (201, default_node_pool())
    api.create_if_missing("nodepools", default_node_pool())
    server.answers[f"POST {path}"] = (409, {"reason": "AlreadyExists"})
    api.create_if_missing("nodepools", default_node_pool())
    assert [call for call, _, _ in server.asked] == [f"POST {path}"] * 2


@pytest.mark.parametrize(
    ("status", "reason", "error_class"),
    [
        (403, "Forbidden", ForbiddenError),
        (404, "NotFound", NotFoundError),
        (409, "Conflict", TemporaryError),
        (429, "TooManyRequests", TemporaryError),
        (500, "InternalError", TemporaryError),
    ],
)
def test_api_error_is_classified(
    server: ApiServer, api: ClusterApi, status: int, reason: str, error_class: type[Exception]
) -> None:
    server.answers["GET /api/v1/nodes"] = (status, {"reason": reason, "message": "Words of the server."})
    with pytest.raises(error_class, match=f"nodes: {reason} Words of the server"):
        api.nodes()
    assert len(server.asked) == 1


def test_server_with_another_ca_is_rejected(server: ApiServer) -> None:
    stranger = SecretsBundle.new("abcdef.0123456789abcdef")
    with ClusterApi.open(server.url, stranger) as api, pytest.raises(TemporaryError):
        api.nodes()
    assert server.asked == []


def test_server_that_is_down_is_temporary(bundle: SecretsBundle, closed_address: str) -> None:
    with ClusterApi.open(f"https://{closed_address}", bundle) as api, pytest.raises(TemporaryError):
        api.nodes()


def test_health_check_of_a_hung_server_fails_quickly(
    bundle: SecretsBundle, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its kernel takes connections, and nobody answers."""
    monkeypatch.setattr(kubernetes, "REACH_SECONDS", 0.2)
    with socket.create_server(("127.0.0.1", 0)) as hung:
        url = f"https://127.0.0.1:{hung.getsockname()[1]}"
        begun = time.monotonic()
        with ClusterApi.open(url, bundle) as api, pytest.raises(TemporaryError):
            api.check_health()
    assert time.monotonic() - begun < transport.REQUEST_SECONDS / 2


def test_no_key_stays_on_disk(
    server: ApiServer, bundle: SecretsBundle, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = tmp_path / "temporary"
    folder.mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(folder))
    with ClusterApi.open(server.url, bundle):
        assert list(folder.iterdir()) == []
    assert Path(transport.write_secret(str(folder), "client.key", "key")).stat().st_mode & 0o077 == 0


EVICTION = "POST /api/v1/namespaces/kube-system/pods/p/eviction"


@pytest.mark.parametrize(("minor", "version"), [("20+", "v1beta1"), ("21", "v1beta1"), ("22", "v1")])
def test_eviction_uses_the_api_version_of_the_server(
    server: ApiServer, api: ClusterApi, minor: str, version: str
) -> None:
    server.answers["GET /version"] = (200, {"minor": minor})
    server.answers[EVICTION] = (201, {"status": "Success"})
    assert api.evict("kube-system", "p") is None
    assert server.asked[-1][2]["apiVersion"] == f"policy/{version}"


@pytest.mark.parametrize(
    ("status", "reason", "message"),
    [
        (429, "TooManyRequests", "Cannot evict pod as it would violate the pod's disruption budget."),
        (429, "TooManyRequests", "too many requests"),
        (500, "InternalError", "This pod has more than one PodDisruptionBudget"),
        (500, "InternalError", 'failed calling webhook "guard.example.com": connection refused'),
        (400, "BadRequest", 'admission webhook "guard.example.com" denied the request: not today'),
        (403, "Forbidden", 'admission webhook "guard.example.com" denied the request: not today'),
    ],
)
def test_rejected_eviction_is_an_answer_not_a_failure(
    server: ApiServer, api: ClusterApi, status: int, reason: str, message: str
) -> None:
    server.answers["GET /version"] = (200, {"minor": "20"})
    server.answers[EVICTION] = (status, {"reason": reason, "message": message})
    assert message in str(api.evict("kube-system", "p"))


def test_missing_pod_counts_as_evicted(server: ApiServer, api: ClusterApi) -> None:
    server.answers["GET /version"] = (200, {"minor": "20"})
    assert api.evict("kube-system", "p") is None


def test_budgets_have_their_api_version(server: ApiServer, api: ClusterApi) -> None:
    server.answers["GET /version"] = (200, {"minor": "20"})
    path = "/apis/policy/v1beta1/poddisruptionbudgets"
    server.answers[f"GET {path}"] = (200, {"items": [{"metadata": {"name": "b"}}]})
    assert [budget["apiVersion"] for budget in api.list_budgets()] == ["policy/v1beta1"]


def test_changes_to_missing_objects_are_ignored(server: ApiServer, api: ClusterApi) -> None:
    api.delete_node("n")
    api.set_status("/apis/alibabacloud.com/v1/nodepools", "p", {"replicas": 1})
    assert not api.set_unschedulable("n", True)
    assert api.master_set() is None
    assert api.node_pools() == []
    api.delete_node_pool("p")
    assert len(server.asked) == 6
    assert (api.served_node_pools(), api.crd("nodepools.alibabacloud.com")) == (None, None)


def test_status_is_merged_into_the_subresource(server: ApiServer, api: ClusterApi) -> None:
    path = "PATCH /apis/alibabacloud.com/v1/mastersets/masterset/status"
    server.answers[path] = (200, {})
    api.set_status("/apis/alibabacloud.com/v1/mastersets", "masterset", {"replicas": 3})
    assert server.asked[-1] == (path, "application/merge-patch+json", {"status": {"replicas": 3}})


def test_pool_that_was_changed_meanwhile_keeps_its_finalizers(server: ApiServer, api: ClusterApi) -> None:
    pool = {"metadata": {"name": "p", "resourceVersion": "7"}}
    path = "PATCH /apis/alibabacloud.com/v1/nodepools/p"
    server.answers[path] = (409, {"reason": "Conflict", "message": "the object has been modified"})
    with pytest.raises(TemporaryError):
        api.set_finalizers(pool, ["f"])
    assert server.asked[-1][2] == {"metadata": {"finalizers": ["f"], "resourceVersion": "7"}}


def test_pool_patch_changes_only_the_given_fields(server: ApiServer, api: ClusterApi) -> None:
    path = "PATCH /apis/alibabacloud.com/v1/nodepools/p"
    server.answers[path] = (200, {})
    changes = {"spec": {"infra": {"zones": None}}}
    api.change_node_pool("p", changes)
    assert server.asked[-1] == (path, "application/merge-patch+json", changes)


def test_pool_that_is_gone_cannot_be_changed(api: ClusterApi) -> None:
    with pytest.raises(NotFoundError, match="node pool p"):
        api.change_node_pool("p", {"spec": {}})


def test_only_the_pods_with_these_labels_are_deleted(server: ApiServer, api: ClusterApi) -> None:
    path = "DELETE /api/v1/namespaces/kube-system/pods"
    server.answers[path] = (200, {})
    api.delete_pods("kube-system", "k8s-app=kube-proxy")
    assert [call for call, _, _ in server.asked] == [path]
    assert server.query == {"labelSelector": ["k8s-app=kube-proxy"], "gracePeriodSeconds": ["2"]}


def test_existing_event_is_not_created_again(server: ApiServer, api: ClusterApi) -> None:
    server.answers["POST /api/v1/namespaces/default/events"] = (409, {"reason": "AlreadyExists"})
    api.add_event({"metadata": {"name": "e", "namespace": "default"}})
    assert len(server.asked) == 1


def test_all_pods_come_from_the_servers_cache_and_those_of_a_node_from_etcd(
    server: ApiServer, api: ClusterApi
) -> None:
    server.answers["GET /api/v1/pods"] = (200, {"items": []})
    assert api.list_pods() == []
    assert server.query["resourceVersion"] == ["0"]
    assert api.list_pods("n") == []
    assert server.query["fieldSelector"] == ["spec.nodeName=n"]
    assert "resourceVersion" not in server.query
    assert api.list_pods("n", cached=True) == []
    assert (server.query["fieldSelector"], server.query["resourceVersion"]) == (["spec.nodeName=n"], ["0"])


def test_pods_of_api_servers_are_selected_by_the_server(server: ApiServer, api: ClusterApi) -> None:
    server.answers[f"GET {PODS}"] = (200, {"items": []})
    assert api.list_api_server_pods() == []
    assert server.query["labelSelector"] == ["component=kube-apiserver"]


def table(columns: list[str], *rows: list[str]) -> tuple[int, Any]:
    return 200, {
        "columnDefinitions": [{"name": column} for column in columns],
        "rows": [{"cells": row, "object": {"metadata": {"name": row[0]}}} for row in rows],
    }


@pytest.mark.parametrize("status", ["NotReady", "Unknown", "Ready,SchedulingDisabled"])
def test_only_a_not_ready_or_cordoned_node_is_read_in_full(
    server: ApiServer, api: ClusterApi, status: str
) -> None:
    server.answers["GET /api/v1/nodes"] = table(["Name", "Status"], ["a", "Ready"], ["b", status])
    server.answers["GET /api/v1/nodes/b"] = (200, node("False", "why"))
    brief, whole = api.list_node_summaries()
    assert (node_state(brief).name, node_state(brief).is_ready) == ("a", True)
    assert whole == node("False", "why")
    assert len(server.asked) == 2


@pytest.mark.parametrize(("unwell", "requests"), [(11, 2), (1, 3)], ids=["many", "one that is not found"])
def test_full_list_is_the_fallback_for_single_node_reads(
    server: ApiServer, api: ClusterApi, unwell: int, requests: int
) -> None:
    _, rows = table(["Name", "Status"], *([f"n{item}", "NotReady"] for item in range(unwell)))
    server.answers["GET /api/v1/nodes"] = (200, {**rows, "items": [node("False", "why")]})
    assert api.list_node_summaries() == [node("False", "why")]
    assert len(server.asked) == requests


def test_response_that_is_not_a_table_does_not_count_as_no_nodes(server: ApiServer, api: ClusterApi) -> None:
    server.answers["GET /api/v1/nodes"] = (200, {"items": [node("True", "")]})
    with pytest.raises(UnreadableError):
        api.list_node_summaries()


def test_pods_are_counted_by_node(server: ApiServer, api: ClusterApi) -> None:
    server.answers["GET /api/v1/pods"] = table(["Name", "Node"], ["a", "n"], ["b", "m"], ["c", "n"])
    assert api.count_pods() == {"n": 2, "m": 1}


def test_list_may_be_compressed(server: ApiServer, api: ClusterApi) -> None:
    server.answers["GET /api/v1/nodes"] = (200, {"items": [{"metadata": {"name": "n"}}]})
    server.compressed = True
    assert api.list_nodes() == [{"metadata": {"name": "n"}}]


def test_long_list_is_read_to_its_end(bundle: SecretsBundle, server: ApiServer, api: ClusterApi) -> None:
    pages = iter(
        [
            {"items": [{"metadata": {"name": "a"}}], "metadata": {"continue": "more"}},
            {"items": [{"metadata": {"name": "b"}}], "metadata": {}},
        ]
    )

    class Answers(dict[str, tuple[int, Any]]):
        def get(self, key: str, default: Any = None) -> Any:
            return (200, next(pages)) if key == "GET /api/v1/pods" else default

    server.answers = Answers()
    assert [pod["metadata"]["name"] for pod in api.list_pods()] == ["a", "b"]


PODS = "/api/v1/namespaces/kube-system/pods"


def test_log_is_read_from_the_requested_container_run(server: ApiServer, api: ClusterApi) -> None:
    server.answers[f"GET {PODS}/p/log"] = (200, "one\ntwo\n")
    assert api.system_log("p", "main", previous=True) == "one\ntwo\n"
    assert server.query == {"container": ["main"], "tailLines": ["500"], "previous": ["true"]}


def test_log_error_includes_the_reason(server: ApiServer, api: ClusterApi) -> None:
    message = "previous terminated container main in pod p not found"
    server.answers[f"GET {PODS}/p/log"] = (400, {"reason": "BadRequest", "message": message})
    with pytest.raises(PermanentError, match=f" p: BadRequest {message}"):
        api.system_log("p", "main", previous=True)


def test_add_ons_of_the_system_are_listed_with_their_pods(server: ApiServer, api: ClusterApi) -> None:
    item = {"metadata": {"name": "kube-proxy"}}
    server.answers["GET /apis/apps/v1/namespaces/kube-system/daemonsets"] = (200, {"items": [item]})
    server.answers[f"GET {PODS}"] = (200, {"items": [item]})
    assert api.list_system_objects("daemonsets") == api.list_system_pods() == [item]
    assert api.system_object("deployments", "coredns") is None


def test_names_of_add_ons_are_read_from_a_table(server: ApiServer, api: ClusterApi) -> None:
    apps = "GET /apis/apps/v1/namespaces/kube-system"
    server.answers[f"{apps}/daemonsets"] = table(["Name", "Desired"], ["kube-proxy", "1"])
    server.answers[f"{apps}/deployments"] = (200, {"rows": None})
    assert (api.list_system_names("daemonsets"), api.list_system_names("deployments")) == (["kube-proxy"], [])


def test_concurrently_changed_add_on_is_not_overwritten(server: ApiServer, api: ClusterApi) -> None:
    path = "PATCH /apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy"
    server.answers[path] = (409, {"reason": "Conflict", "message": "the object has been modified"})
    found = {"metadata": {"name": "kube-proxy", "resourceVersion": "7"}}
    with pytest.raises(TemporaryError):
        api.change_system_object("daemonsets", found, {"spec": {}})
    merged = {"metadata": {"resourceVersion": "7"}, "spec": {}}
    assert server.asked[-1] == (path, "application/merge-patch+json", merged)


def test_images_of_a_machine_are_those_that_its_node_reports(server: ApiServer, api: ClusterApi) -> None:
    images = [{"names": ["a/kube-proxy:v1", "b/kube-proxy:v1"]}, {"names": None}]
    server.answers["GET /api/v1/nodes/n"] = (200, {"status": {"images": images}})
    assert api.node_images("n") == {"a/kube-proxy:v1", "b/kube-proxy:v1"}
    assert api.node_images("none") == frozenset()


def test_object_of_any_kind_is_applied_under_our_field_manager(server: ApiServer, api: ClusterApi) -> None:
    kinds = [("deployments/status", True), ("deployments", True), ("clusterthings", False)]
    server.answers["GET /apis/apps/v1"] = (
        200,
        {
            "resources": [
                {"name": name, "kind": "Deployment" if namespaced else "Thing", "namespaced": namespaced}
                for name, namespaced in kinds
            ]
        },
    )
    thing = {"apiVersion": "apps/v1", "kind": "Thing", "metadata": {"name": "t"}}
    ccm = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "ccm", "namespace": "system"}}
    for path in ("clusterthings/t", "namespaces/system/deployments/ccm"):
        server.answers[f"PATCH /apis/apps/v1/{path}"] = (201, {})
    for manifest in (thing, ccm):
        api.apply(manifest)
        assert server.asked[-1][1:] == ("application/apply-patch+yaml", manifest)
        assert server.query == {"fieldManager": ["wdrip"], "force": ["true"]}
    api.apply(thing, "another")
    assert server.query["fieldManager"] == ["another"]
    with pytest.raises(NotFoundError, match=r"apps/v1 .* Other"):
        api.apply({**thing, "kind": "Other"})
    server.answers["GET /apis/apps/"] = (200, {"kind": "APIGroup"})
    with pytest.raises(NotFoundError, match=r"apps/ .* Thing"):
        api.apply({**thing, "apiVersion": "apps/"})


def test_service_is_applied_with_the_protocol_that_an_api_server_of_1_20_needs(
    server: ApiServer, api: ClusterApi
) -> None:
    kind = {"name": "services", "kind": "Service", "namespaced": True}
    server.answers["GET /api/v1"] = (200, {"resources": [kind]})
    server.answers["PATCH /api/v1/namespaces/default/services/web"] = (201, {})
    ports = [{"port": 80}, {"port": 53, "protocol": "UDP"}]
    api.apply({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": {"ports": ports}})
    body = server.asked[-1][2]
    assert [port["protocol"] for port in body["spec"]["ports"]] == ["TCP", "UDP"]


@pytest.mark.parametrize("ports", [{"port": 80}, [80], "80"])
def test_service_with_invalid_ports_is_left_to_the_api_server(
    server: ApiServer, api: ClusterApi, ports: object
) -> None:
    kind = {"name": "services", "kind": "Service", "namespaced": True}
    server.answers["GET /api/v1"] = (200, {"resources": [kind]})
    server.answers["PATCH /api/v1/namespaces/default/services/web"] = (422, {"message": "no ports"})
    with pytest.raises(PermanentError, match="no ports"):
        api.apply(
            {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": {"ports": ports}}
        )


@pytest.mark.parametrize("text", ["<html>Please log in</html>", "[]", "", "[" * 100_000])
def test_invalid_response_is_reported(server: ApiServer, api: ClusterApi, text: str) -> None:
    server.answers["GET /api/v1/nodes"] = (200, text)
    with pytest.raises(UnreadableError, match="nodes: not a valid"):
        api.list_nodes()


@pytest.mark.parametrize("limit", ["RESPONSE_SECONDS", "MAX_BYTES"])
def test_endless_response_is_limited_in_time_and_size(
    server: ApiServer, api: ClusterApi, monkeypatch: pytest.MonkeyPatch, limit: str
) -> None:
    monkeypatch.setattr(transport, limit, 1)

    def send(stream: IO[bytes]) -> None:
        stream.write(b"HTTP/1.1 200 OK\r\n\r\n")
        # Who asks closes the connection; after that nothing can be sent.
        with suppress(OSError):
            for _ in range(200):
                stream.write(b" ")
                time.sleep(0.05)

    server.answers["GET /api/v1/nodes"] = (200, send)
    with pytest.raises(UnreadableError, match="did not end"):
        api.list_nodes()


@pytest.mark.parametrize(
    ("status", "text", "error"),
    [(500, "etcd failed: reason withheld", EtcdCheckError), (200, "<html>", UnreadableError)],
)
def test_server_is_healthy_only_if_it_reads_from_etcd(server, api, status, text, error):
    server.answers["GET /readyz/etcd"] = (200, "ok")
    api.check_health()
    server.answers["GET /readyz/etcd"] = (status, text)
    with pytest.raises(error):
        api.check_health()


def test_answer_without_items_is_not_an_empty_list(server, api):
    server.answers["GET /api/v1/nodes"] = (200, {"kind": "Status"})
    with pytest.raises(UnreadableError):
        api.list_nodes()


@pytest.mark.parametrize("status", [400, 403, 404, 409, 500])
def test_denied_deletion_names_the_webhook_whatever_status_it_chose(server, api, status):
    message = 'admission webhook "guard.example.com" denied the request: \n\nnodes are protected'
    server.answers["DELETE /api/v1/nodes/a"] = (status, {"message": message})
    with pytest.raises((PermanentError, TemporaryError), match=r"nodes are protected; .*kubectl") as raised:
        api.delete_node("a")
    assert extract_refusal(raised.value).name == "guard.example.com"


def test_server_is_verified_without_key_identifiers_under_python_3_13(server, bundle, monkeypatch) -> None:
    create = ssl.create_default_context

    def create_strict(**arguments):
        context = create(**arguments)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    def read(url, secrets):
        with ClusterApi.open(url, secrets) as api:
            return api._read("/version", "read")

    async def stream(url, secrets):
        async with ClusterStream.open(url, secrets) as api:
            return await api.get("/version")

    monkeypatch.setattr(ssl, "create_default_context", create_strict)
    monkeypatch.setattr("urllib3.util.ssl_.sys", SimpleNamespace(version_info=(3, 13)))
    server.answers["GET /version"] = (200, {"major": "1"})
    assert read(server.url, bundle) == asyncio.run(stream(server.url, bundle)) == {"major": "1"}
    other_name = (server.url.replace("127.0.0.1", "localhost"), bundle)
    other_ca = (server.url, SecretsBundle.new("abcdef.0123456789abcdef"))
    for wrong in (other_name, other_ca):
        with pytest.raises((PermanentError, TemporaryError), match="no trusted TLS"):
            read(*wrong)
        with pytest.raises(StreamError):
            asyncio.run(stream(*wrong))
