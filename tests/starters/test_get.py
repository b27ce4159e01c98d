"""`wdrip get`: the list, one cluster, and a kubeconfig that only its owner can read."""

import base64
import json
import os
import re
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from functools import cache
from typing import Any

import pytest
import yaml
from cryptography import x509

from starters import cli, get
from starters.runtime.commands import COMMANDS
from starters.view.documents import camel_case_keys
from tests.starters.completions import completed
from tests.starters.conftest import TOKEN, User
from tests.starters.errors import assert_invalid, error_line
from tests.world.examples import example_config
from wdrip import names
from wdrip.models.cluster.record import ClusterRecord, Endpoints, Phase, Versions
from wdrip.models.package import AddonEntry, PackageEntry, PackageIndex, PackageVersions
from wdrip.models.reconcile.members import EtcdMember
from wdrip.models.reconcile.memory import CertificateEnd, Memory
from wdrip.models.reconcile.stored_memory import StoredMemory
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import encrypt_object, load_key

Output = pytest.CaptureFixture[str]


def _record(name: str, endpoints: Endpoints) -> ClusterRecord:
    now = datetime(2026, 1, 2, tzinfo=UTC)
    return ClusterRecord(
        name=name,
        uid="u1",
        provider="alibaba.local",
        region="cn-hangzhou",
        phase=Phase.RUNNING,
        config=example_config(name),
        asked=Versions(kubernetes="1.20.4-aliyun.1", etcd="v3.4.3", runtime="docker 19.03.5"),
        actual=Versions(kubernetes="1.20.2", etcd="3.4.23", runtime="containerd 1.6.20"),
        endpoints=endpoints,
        created=now,
        updated=now,
    )


@cache
def _secrets() -> bytes:
    return SecretsBundle.new(TOKEN).to_bytes()


@pytest.fixture
def user(user_without_worker: User) -> User:
    return user_without_worker


@pytest.fixture
def cluster(user: User, name: str) -> str:
    """The name of a cluster that is in the index, with its encrypted secrets."""
    user.bucket.ensure()
    record = _record(name, Endpoints(public="127.47.0.9", private="192.168.0.75"))
    user.bucket.put(names.cluster_key(name), record.model_dump_json(by_alias=True).encode())
    key = names.secrets_key(name)
    user.bucket.put(key, encrypt_object(_secrets(), load_key(user.provider), key))
    return name


def test_list_has_name_and_endpoints(cluster: str, capsys: Output) -> None:
    assert get.main([]) == 0
    head, *rows = capsys.readouterr().out.splitlines()
    assert head.split() == ["NAME", "ENDPOINT", "STATUS"]
    # No workflow manages it: it is only in the index.
    assert [cluster, "127.47.0.9/192.168.0.75", "Running, not kept"] in [re.split("  +", row) for row in rows]


@pytest.mark.parametrize("content", [b"{", b'{"shape": "of a newer version"}'], ids=["damaged", "newer"])
def test_cluster_that_is_not_understood_hides_no_other(
    user: User, cluster: str, content: bytes, capsys: Output
) -> None:
    key = names.cluster_key("a-strange-one")
    user.bucket.put(key, content)
    try:
        assert get.main([]) == 0
        out, err = capsys.readouterr()
        found = [line.split() for line in out.splitlines()]
        assert ["a-strange-one", "-/-", "not-understood"] in found
        assert [cluster, "127.47.0.9/192.168.0.75"] in [line[:2] for line in found]
        assert f"warning: {key} is " in err
        assert get.main(["-o", "json"]) == 0
        shown = {item["name"]: item for item in json.loads(capsys.readouterr().out)["items"]}
        assert shown["a-strange-one"]["notUnderstood"].startswith(f"{key} is ")
        assert shown[cluster]["phase"] == "Running"
        assert get.main(["-n", "a-strange-one"]) == 1
        assert error_line(capsys).startswith(f"wdrip: {key} is ")
    finally:
        user.bucket.delete(key)


def test_cluster_is_shown_with_what_a_newer_version_wrote(user: User, cluster: str, capsys: Output) -> None:
    key = names.cluster_key(cluster)
    document = json.loads(user.bucket.get(key) or b"")
    document |= {"phase": "Hibernating", "future": 1}
    user.bucket.put(key, json.dumps(document).encode())
    assert get.main(["-n", cluster, "-o", "json"]) == 0
    shown = json.loads(capsys.readouterr().out)
    assert camel_case_keys(document) == {
        key: value for key, value in shown.items() if key in camel_case_keys(document)
    }
    assert get.main([]) == 0
    assert [cluster, "127.47.0.9/192.168.0.75", "Hibernating"] in [
        line.split() for line in capsys.readouterr().out.splitlines()
    ]


def test_list_of_no_bucket_is_empty(user: User, capsys: Output) -> None:
    text = user.config.read_text(encoding="utf-8").replace("wdrip-index", "wdrip-none")
    user.config.write_text(text, encoding="utf-8")
    assert get.main([]) == 0
    assert capsys.readouterr().out.split() == ["NAME", "ENDPOINT", "STATUS"]


@pytest.mark.parametrize(("form", "parse"), [("yaml", yaml.safe_load), ("json", json.loads)])
def test_one_cluster_shows_requested_and_actual_versions(
    form: str, parse: Callable[[str], Any], cluster: str, capsys: Output
) -> None:
    assert get.main(["-n", cluster, "-o", form]) == 0
    text = capsys.readouterr().out
    shown = parse(text)
    assert shown["name"] == cluster
    assert shown["asked"] == {"kubernetes": "1.20.4-aliyun.1", "etcd": "v3.4.3", "runtime": "docker 19.03.5"}
    assert shown["actual"] == {"kubernetes": "1.20.2", "etcd": "3.4.23", "runtime": "containerd 1.6.20"}
    assert shown["config"]["network"]["podcidr"] == "172.16.0.0/16"
    assert TOKEN not in text


def test_unknown_cluster(user: User, name: str, capsys: Output) -> None:
    user.bucket.ensure()
    assert get.main(["-n", name]) == 2
    assert_invalid(error_line(capsys), "--name", f"no cluster `{name}`", "`wdrip get`")


def test_kubeconfig_is_signed_by_the_clusters_ca_and_private(cluster: str, user: User) -> None:
    path = user.home / "config.txt"

    assert get.main(["-r", "kubeconfig", "-n", cluster, "-w", str(path)]) == 0

    assert path.stat().st_mode & 0o777 == 0o600
    document = yaml.safe_load(path.read_text(encoding="utf-8"))
    server = document["clusters"][0]["cluster"]
    assert server["server"] == "https://127.47.0.9:6443"
    ca = _certificate(server["certificate-authority-data"])
    client = _certificate(document["users"][0]["user"]["client-certificate-data"])
    client.verify_directly_issued_by(ca)
    assert "system:masters" in client.subject.rfc4514_string()


def test_kubeconfig_has_the_requested_user_groups_and_lifetime(cluster: str, capsys: Output) -> None:
    asked = ["--ttl", "8h", "--user", "alice", "--group", "dev", "--group", "ops"]
    assert get.main(["-r", "kubeconfig", cluster, "-w", "-", *asked]) == 0
    user = yaml.safe_load(capsys.readouterr().out)["users"][0]["user"]
    certificate = _certificate(user["client-certificate-data"])
    assert certificate.subject.rfc4514_string() == "CN=alice,O=ops,O=dev"
    left = certificate.not_valid_after_utc - datetime.now(UTC)
    assert timedelta(hours=7, minutes=50) < left < timedelta(hours=8, minutes=1)


def test_named_user_has_no_rights_that_were_not_asked_for(cluster: str, capsys: Output) -> None:
    assert get.main(["-r", "kubeconfig", cluster, "-w", "-", "--user", "alice"]) == 0
    user = yaml.safe_load(capsys.readouterr().out)["users"][0]["user"]
    assert _certificate(user["client-certificate-data"]).subject.rfc4514_string() == "CN=alice"


def _certificate(data: str) -> x509.Certificate:
    return x509.load_pem_x509_certificate(base64.b64decode(data))


def test_merge_preserves_existing_entries(cluster: str, user: User) -> None:
    path = user.home / "config.txt"
    own = {"name": "mine", "context": {"cluster": "mine", "user": "me"}}
    path.write_text(yaml.safe_dump({"contexts": [own], "clusters": [], "users": []}), encoding="utf-8")

    assert get.main(["-r", "kubeconfig", "-n", cluster, "-w", str(path), "--merge"]) == 0

    document = yaml.safe_load(path.read_text(encoding="utf-8"))
    assert [item["name"] for item in document["contexts"]] == ["mine", cluster]
    assert document["current-context"] == cluster


def test_kubeconfig_of_a_cluster_without_api_server(user: User, name: str, capsys: Output) -> None:
    user.bucket.ensure()
    record = _record(name, Endpoints()).model_copy(update={"phase": Phase.CREATING})
    user.bucket.put(names.cluster_key(name), record.model_dump_json(by_alias=True).encode())
    path = user.home / "config.txt"

    assert get.main(["-r", "kubeconfig", "-n", name, "-w", str(path)]) == 1

    assert f"{name} is Creating" in error_line(capsys)
    assert not path.exists()


def test_dash_is_standard_output(
    cluster: str, user: User, monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    monkeypatch.chdir(user.home)
    assert get.main(["-r", "kubeconfig", cluster, "-w", "-"]) == 0
    assert yaml.safe_load(capsys.readouterr().out)["current-context"] == cluster
    assert not (user.home / "-").exists()
    assert get.main(["-r", "kubeconfig", cluster, "-w", "-", "--merge"]) == 2
    assert error_line(capsys).startswith("wdrip: --merge: ")


def test_pipe_is_written_to_and_not_replaced(cluster: str, user: User) -> None:
    pipe = user.home / "pipe"
    os.mkfifo(pipe)
    with ThreadPoolExecutor() as executor:
        reader = executor.submit(pipe.read_text, encoding="utf-8")
        assert get.main(["-r", "kubeconfig", cluster, "-w", str(pipe)]) == 0
        assert yaml.safe_load(reader.result(30))["current-context"] == cluster
    assert pipe.is_fifo()


def test_symbolic_link_is_followed_and_not_replaced(cluster: str, user: User) -> None:
    real, link = user.home / "real", user.home / "link"
    real.write_text("", encoding="utf-8")
    link.symlink_to(real)
    assert get.main(["-r", "kubeconfig", cluster, "-w", str(link)]) == 0
    assert link.is_symlink()
    assert yaml.safe_load(real.read_text(encoding="utf-8"))["current-context"] == cluster
    assert real.stat().st_mode & 0o777 == 0o600


def test_no_folder_is_made(cluster: str, user: User, capsys: Output) -> None:
    assert get.main(["-r", "kubeconfig", cluster, "-w", str(user.home / "kub" / "config")]) == 2
    assert f"no folder {user.home / 'kub'};" in error_line(capsys)
    assert not (user.home / "kub").exists()


@pytest.mark.parametrize("content", ["a letter: [", "just words\n", ""], ids=["no yaml", "words", "other"])
def test_file_with_other_content_is_not_replaced(
    cluster: str, user: User, content: str, capsys: Output
) -> None:
    own = {"name": "mine", "context": {"cluster": "mine", "user": "me"}}
    path = user.home / "config.txt"
    content = content or yaml.safe_dump({"contexts": [own]})
    path.write_text(content, encoding="utf-8")
    assert get.main(["-r", "kubeconfig", cluster, "-w", str(path)]) == 2
    assert error_line(capsys).startswith("wdrip: --write: ")
    assert path.read_text(encoding="utf-8") == content


def test_kubeconfig_of_the_same_cluster_is_overwritten(cluster: str, user: User) -> None:
    path = user.home / "config.txt"
    for _ in range(2):
        assert get.main(["-r", "kubeconfig", cluster, "-w", str(path)]) == 0


def test_etcds_members_are_listed_with_their_problems(cluster: str, user: User, capsys: Output) -> None:
    assert get.main(["etcd"]) == 2
    assert get.main(["etcd", cluster]) == 0
    assert "not listed" in capsys.readouterr().err

    members = (
        EtcdMember(id="a", name="m1", peer_url="", leader=True, db_size=2048, db_in_use=1024, full=True),
        EtcdMember(id="b", name="m2", peer_url=""),
        EtcdMember(id="c", name="m3", peer_url="", corrupt=True),
    )
    known = Memory(last_members=members, different_members=("b",))
    memory = StoredMemory(cluster_uid="u1", version=1, at=datetime.now(UTC), memory=known)
    user.bucket.put(names.memory_key(cluster), memory.model_dump_json().encode())
    assert get.main(["etcd", cluster]) == 0
    assert [line.split() for line in capsys.readouterr().out.splitlines()[1:]] == [
        ["m1", "leader", "unknown", "2.0KiB", "1.0KiB", "NOSPACE", "-"],
        ["m2", "voter", "unknown", "-", "-", "-", "differs"],
        ["m3", "voter", "unknown", "-", "-", "CORRUPT", "-"],
    ]
    assert get.main(["-r", "etcd", "-n", cluster, "-o", "json"]) == 0
    items = json.loads(capsys.readouterr().out)["items"]
    assert [(item["dbSize"], item["dataDiffers"]) for item in items] == [
        (2048, False),
        (None, True),
        (None, False),
    ]

    failed = memory.model_copy(update={"memory": known.model_copy(update={"comparison_failed": True})})
    user.bucket.put(names.memory_key(cluster), failed.model_dump_json().encode())
    assert get.main(["-r", "etcd", "-n", cluster, "-o", "json"]) == 0
    assert [item["dataDiffers"] for item in json.loads(capsys.readouterr().out)["items"]] == [
        None,
        True,
        None,
    ]


def test_certificates_are_listed_by_expiry(cluster: str, user: User, capsys: Output) -> None:
    assert get.main(["certificates", cluster]) == 0
    assert "not reported" in capsys.readouterr().err

    now = datetime.now(UTC)
    ends = {"/etc/kubernetes/pki/ca.crt": now + timedelta(days=9), "/etc/kubernetes/admin.conf": now}
    end = CertificateEnd(file="/etc/kubernetes/admin.conf", ends=now, read=now, every=ends)
    memory = StoredMemory(cluster_uid="u1", version=1, at=now, memory=Memory(certificates={"i-1": end}))
    user.bucket.put(names.memory_key(cluster), memory.model_dump_json().encode())
    assert get.main(["certificates", cluster]) == 0
    _, *rows = [line.split() for line in capsys.readouterr().out.splitlines()]
    assert [(row[0], row[1], row[3]) for row in rows] == [
        ("i-1", "/etc/kubernetes/admin.conf", "-1"),
        ("i-1", "/etc/kubernetes/pki/ca.crt", "8"),
    ]


@pytest.mark.parametrize(
    ("arguments", "field"),
    [
        (["-r", "kubeconfig", "-w", "x"], "--name"),
        (["certificates"], "--name"),
        (["-r", "kubeconfig", "-n", "x"], "--write"),
        (["-w", "x"], "--resource"),
        (["--ttl", "8h"], "--resource"),
        (["-r", "kubeconfig", "-n", "x", "-w", "-", "--ttl", "367d"], "--ttl"),
    ],
)
def test_incomplete_or_conflicting_options_are_rejected(
    arguments: list[str], field: str, user: User, capsys: Output
) -> None:
    assert get.main(arguments) == 2
    assert error_line(capsys).startswith(f"wdrip: {field}: ")


def test_file_that_cannot_be_written(cluster: str, user: User, capsys: Output) -> None:
    blocked = user.home / "file"
    blocked.write_text("", encoding="utf-8")
    assert get.main(["-r", "kubeconfig", "-n", cluster, "-w", str(blocked / "config")]) == 2
    assert error_line(capsys).startswith("wdrip: --write: ")


def test_wide_list_has_more_columns(cluster: str, capsys: Output) -> None:
    assert get.main(["-o", "wide"]) == 0
    head, *rows = [re.split("  +", line) for line in capsys.readouterr().out.splitlines()]
    assert head == ["NAME", "ENDPOINT", "STATUS", "VERSION", "MASTERS", "WORKERS", "REGION", "CREATED"]
    assert [cluster, "127.47.0.9/192.168.0.75", "Running, not kept", "1.20.2", "0", "0", "cn-hangzhou",
            "2026-01-02T00:00:00Z"] in rows  # fmt: skip


def test_names_and_contexts_are_completed(cluster: str, user: User) -> None:
    assert completed("watch", cluster[:6]) == [cluster]
    assert completed("get", "-n", cluster[:6]) == [cluster]
    assert completed("get", "--context", "l") == ["local"]


def test_resource_may_come_first_as_in_kubectl(cluster: str, capsys: Output) -> None:
    for written, meant in (
        (["clusters"], []),
        (["cluster", cluster, "-o", "json"], ["-n", cluster, "-o", "json"]),
        (["packages", "-o", "json"], ["-r", "packages", "-o", "json"]),
        (["-o", "json", "packages"], ["-r", "packages", "-o", "json"]),
        (["-n", cluster, "cluster"], ["-n", cluster]),
    ):
        assert get.main(written) == get.main(meant) == 0
        lines = capsys.readouterr().out.splitlines()
        assert lines[: len(lines) // 2] == lines[len(lines) // 2 :] != []


def test_json_has_a_kind_and_camel_case_keys(cluster: str, capsys: Output) -> None:
    assert get.main([cluster, "-o", "json"]) == 0
    shown = json.loads(capsys.readouterr().out)
    assert (shown["apiVersion"], shown["kind"]) == ("alibabacloud.com/v1", "Cluster")
    assert get.main(["-o", "json"]) == 0
    found = json.loads(capsys.readouterr().out)
    assert (found["apiVersion"], found["kind"]) == ("alibabacloud.com/v1", "ClusterList")
    assert "_" not in "".join(_keys(found))


def _keys(content: Any) -> list[str]:
    if isinstance(content, list):
        return [key for item in content for key in _keys(item)]
    if not isinstance(content, dict):
        return []
    return [*content, *(key for item in content.values() for key in _keys(item))]


def test_wrong_secret(user: User, monkeypatch: pytest.MonkeyPatch, capsys: Output) -> None:
    user.bucket.ensure()
    monkeypatch.setenv("ALIBABA_CLOUD_ACCESS_KEY_SECRET", "wrong")
    assert get.main([]) == 2
    assert error_line(capsys).startswith("wdrip: accessKeySecret: ")


def test_context_option_is_accepted_by_commands(user: User, capsys: Output) -> None:
    for arguments in (["get", "--context", "nowhere"], ["--context", "nowhere", "get"]):
        assert cli.main(arguments) == 2
        assert_invalid(error_line(capsys), "--context", "nowhere", ": local")
    for command in set(COMMANDS) - {
        "completion",
        "config",
        "deploy",
        "down",
        "help",
        "schema",
        "token",
        "up",
        "version",
        "rollout",
        "notify",
        "certificates",
    }:
        assert cli.main([command, "-h"]) == 0
        assert "--context NAME" in capsys.readouterr().out, command


def test_contexts_are_listed_and_one_is_made_current(user: User, capsys: Output) -> None:
    text = "# mine\n" + user.config.read_text(encoding="utf-8")
    text = text.replace("contexts:\n", "contexts:\n- name: other\n  context: {provider-key: alibaba.local}\n")
    user.config.write_text(text, encoding="utf-8")
    assert cli.main(["config", "get-contexts"]) == 0
    rows = [line.split() for line in capsys.readouterr().out.splitlines()]
    assert rows == [
        ["CURRENT", "NAME", "PROVIDER", "REGION", "BUCKET"],
        ["other", "alibaba.local", "cn-hangzhou", "wdrip-index"],
        ["*", "local", "alibaba.local", "cn-hangzhou", "wdrip-index"],
    ]
    assert cli.main(["config", "use-context", "other"]) == 0
    assert user.config.read_text(encoding="utf-8") == text.replace(
        "current-context: local", "current-context: other"
    )
    assert user.config.stat().st_mode & 0o777 == 0o600
    capsys.readouterr()
    assert cli.main(["config", "get-contexts", "-o", "json"]) == 0
    found = json.loads(capsys.readouterr().out)["items"]
    assert [(item["name"], item["current"]) for item in found] == [("other", True), ("local", False)]
    assert cli.main(["config", "use-context", "nowhere"]) == 2
    assert_invalid(error_line(capsys), "NAME", "nowhere", "other, local")


def test_unknown_context(user: User, monkeypatch: pytest.MonkeyPatch, capsys: Output) -> None:
    monkeypatch.setenv("WDRIP_CONTEXT", "nowhere")
    assert get.main([]) == 2
    assert_invalid(error_line(capsys), "WDRIP_CONTEXT", "nowhere", ": local")


def test_unreachable_cloud(user: User, cloud_endpoint: str, capsys: Output) -> None:
    text = user.config.read_text(encoding="utf-8").replace(cloud_endpoint, "http://127.0.0.1:1")
    user.config.write_text(text, encoding="utf-8")
    assert get.main([]) == 2
    assert_invalid(error_line(capsys), "endpoints", "oss://wdrip-index/wdrip/clusters/", "127.0.0.1:1")


@pytest.fixture
def cloud_endpoint(user: User) -> str:
    return user.provider.oss_endpoint


def test_packages_are_listed_oldest_first(user: User, capsys: Output) -> None:
    def entry(version: str, etcd: str, coredns: str | None) -> PackageEntry:
        versions = PackageVersions(
            kubernetes=version, etcd=etcd, containerd="2.4.3", runc="1.5.3", cni="1.10.0", coredns=coredns
        )
        name = f"kubernetes-v{version}-linux-amd64"
        return PackageEntry(
            name=name, key=name, size=265_400_000, sha256="0" * 64, architecture="amd64", origin="modules",
            versions=versions,
        )  # fmt: skip

    user.bucket.ensure()
    index = (
        PackageIndex()
        .with_entry(entry("1.37.3", "3.7.4", "1.14.6"))
        .with_entry(entry("1.9.2", "3.1.0", None))
        .with_entry(
            AddonEntry(
                name="a-v1-linux-amd64",
                key="a",
                size=20_000_000,
                sha256="0" * 64,
                architecture="amd64",
                version="1",
                image="wdrip.local/a:v1",
            )
        )
    )
    document = json.loads(index.model_dump_json())
    document["packages"].append({"shape": "of a newer version"})
    user.bucket.put(names.PACKAGE_INDEX_KEY, json.dumps(document).encode())
    try:
        assert get.main(["-r", "packages"]) == 0
        head, *rows = [re.split("  +", line) for line in capsys.readouterr().out.splitlines()]
        assert head == ["KUBERNETES", "ETCD", "CONTAINERD", "RUNC", "CNI", "COREDNS", "FROM", "SIZE", "NAME"]
        assert [row[:2] + row[5:8] for row in rows[:2]] == [
            ["1.9.2", "3.1.0", "-", "modules", "265 MB"],
            ["1.37.3", "3.7.4", "1.14.6", "modules", "265 MB"],
        ]
        assert rows[2][-1] == "not-understood"
        assert [row for row in rows if row[-1] == "a-v1-linux-amd64"] == [["1", "20 MB", "a-v1-linux-amd64"]]
        assert get.main(["-r", "packages", "-o", "json"]) == 0
        shown = json.loads(capsys.readouterr().out)["items"]
        assert [item.get("name") for item in shown] == [
            "kubernetes-v1.37.3-linux-amd64",
            "kubernetes-v1.9.2-linux-amd64",
            "a-v1-linux-amd64",
            None,
        ]
    finally:
        user.bucket.delete(names.PACKAGE_INDEX_KEY)


def test_bucket_without_packages_says_how_to_make_one(user: User, capsys: Output) -> None:
    user.bucket.delete(names.PACKAGE_INDEX_KEY)
    assert get.main(["-r", "packages"]) == 0
    assert "wdrip build --upload" in capsys.readouterr().err


def test_packages_of_one_cluster_are_refused(user: User, capsys: Output) -> None:
    assert get.main(["-r", "packages", "-n", "x"]) == 2
    assert error_line(capsys).startswith("wdrip: --name: ")
