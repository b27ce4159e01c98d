"""get by its `main(argv)`: the list, one cluster, a kubeconfig that only its owner can read."""

import base64
import json
import os
import re
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
import yaml
from cryptography import x509

from starters import cli, get
from starters.view.documents import camel_case_keys
from tests.starters.conftest import TOKEN, Person
from tests.starters.test_cli import completed
from tests.world.guide import guide_config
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
        config=guide_config(name),
        asked=Versions(kubernetes="1.20.4-aliyun.1", etcd="v3.4.3", runtime="docker 19.03.5"),
        actual=Versions(kubernetes="1.20.2", etcd="3.4.23", runtime="containerd 1.6.20"),
        endpoints=endpoints,
        created=now,
        updated=now,
    )


@pytest.fixture
def cluster(person: Person, name: str) -> str:
    """The name of a cluster that is in the index, with its sealed secrets."""
    person.bucket.ensure()
    record = _record(name, Endpoints(public="127.47.0.9", private="192.168.0.75"))
    person.bucket.put(names.cluster_key(name), record.model_dump_json(by_alias=True).encode())
    key = names.secrets_key(name)
    person.bucket.put(
        key, encrypt_object(SecretsBundle.new(TOKEN).to_bytes(), load_key(person.provider), key)
    )
    return name


def _error(capsys: Output) -> str:
    lines = [line for line in capsys.readouterr().err.splitlines() if line.startswith("wdrip: ")]
    assert len(lines) == 1
    return lines[0]


def test_list_has_name_and_endpoints(cluster: str, capsys: Output) -> None:
    assert get.main([]) == 0
    head, *rows = capsys.readouterr().out.splitlines()
    assert head.split() == ["NAME", "ENDPOINT", "STATUS"]
    # No workflow keeps it: it is only in the index.
    assert [cluster, "127.47.0.9/192.168.0.75", "Running, not kept"] in [re.split("  +", row) for row in rows]


@pytest.mark.parametrize("content", [b"{", b'{"shape": "of a newer version"}'], ids=["damaged", "newer"])
def test_a_cluster_that_is_not_understood_hides_no_other(
    person: Person, cluster: str, content: bytes, capsys: Output
) -> None:
    key = names.cluster_key("a-strange-one")
    person.bucket.put(key, content)
    try:
        assert get.main([]) == 0
        out, err = capsys.readouterr()
        found = [line.split() for line in out.splitlines()]
        assert ["a-strange-one", "-/-", "not-understood"] in found
        assert [cluster, "127.47.0.9/192.168.0.75"] in [line[:2] for line in found]
        assert f"warning: {key} is " in err
        assert get.main(["-o", "json"]) == 0
        shown = {each["name"]: each for each in json.loads(capsys.readouterr().out)["items"]}
        assert shown["a-strange-one"]["notUnderstood"].startswith(f"{key} is ")
        assert shown[cluster]["phase"] == "Running"
        assert get.main(["-n", "a-strange-one"]) == 1
        assert _error(capsys).startswith(f"wdrip: {key} is ")
    finally:
        person.bucket.delete(key)


def test_a_cluster_is_shown_with_what_a_newer_version_wrote(
    person: Person, cluster: str, capsys: Output
) -> None:
    key = names.cluster_key(cluster)
    document = json.loads(person.bucket.get(key) or b"")
    document |= {"phase": "Hibernating", "future": 1}
    person.bucket.put(key, json.dumps(document).encode())
    assert get.main(["-n", cluster, "-o", "json"]) == 0
    shown = json.loads(capsys.readouterr().out)
    assert camel_case_keys(document) == {
        key: value for key, value in shown.items() if key in camel_case_keys(document)
    }
    assert get.main([]) == 0
    assert [cluster, "127.47.0.9/192.168.0.75", "Hibernating"] in [
        line.split() for line in capsys.readouterr().out.splitlines()
    ]


def test_list_of_no_bucket_is_empty(person: Person, capsys: Output) -> None:
    text = person.config.read_text(encoding="utf-8").replace("wdrip-index", "wdrip-none")
    person.config.write_text(text, encoding="utf-8")
    assert get.main([]) == 0
    assert capsys.readouterr().out.split() == ["NAME", "ENDPOINT", "STATUS"]


@pytest.mark.parametrize(("form", "parse"), [("yaml", yaml.safe_load), ("json", json.loads)])
def test_one_cluster_shows_asked_and_actual_versions(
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


def test_unknown_cluster(person: Person, name: str, capsys: Output) -> None:
    person.bucket.ensure()
    assert get.main(["-n", name]) == 2
    assert (
        _error(capsys) == f"wdrip: --name: there is no cluster `{name}`; list the clusters with `wdrip get`"
    )


def test_kubeconfig_is_signed_by_the_clusters_authority_and_private(cluster: str, person: Person) -> None:
    path = person.home / "config.txt"

    assert get.main(["-r", "kubeconfig", "-n", cluster, "-w", str(path)]) == 0

    assert path.stat().st_mode & 0o777 == 0o600
    document = yaml.safe_load(path.read_text(encoding="utf-8"))
    server = document["clusters"][0]["cluster"]
    assert server["server"] == "https://127.47.0.9:6443"
    authority = _certificate(server["certificate-authority-data"])
    client = _certificate(document["users"][0]["user"]["client-certificate-data"])
    client.verify_directly_issued_by(authority)
    assert "system:masters" in client.subject.rfc4514_string()


def test_a_kubeconfig_for_a_colleague_ends_after_the_time_asked_for(cluster: str, capsys: Output) -> None:
    asked = ["--ttl", "8h", "--user", "alice", "--group", "dev", "--group", "ops"]
    assert get.main(["-r", "kubeconfig", cluster, "-w", "-", *asked]) == 0
    user = yaml.safe_load(capsys.readouterr().out)["users"][0]["user"]
    certificate = _certificate(user["client-certificate-data"])
    assert certificate.subject.rfc4514_string() == "CN=alice,O=ops,O=dev"
    left = certificate.not_valid_after_utc - datetime.now(UTC)
    assert timedelta(hours=7, minutes=50) < left < timedelta(hours=8, minutes=1)


def test_a_named_user_has_no_rights_that_were_not_asked_for(cluster: str, capsys: Output) -> None:
    assert get.main(["-r", "kubeconfig", cluster, "-w", "-", "--user", "alice"]) == 0
    user = yaml.safe_load(capsys.readouterr().out)["users"][0]["user"]
    assert _certificate(user["client-certificate-data"]).subject.rfc4514_string() == "CN=alice"


def _certificate(data: str) -> x509.Certificate:
    return x509.load_pem_x509_certificate(base64.b64decode(data))


def test_merge_keeps_what_the_file_held(cluster: str, person: Person) -> None:
    path = person.home / "config.txt"
    own = {"name": "mine", "context": {"cluster": "mine", "user": "me"}}
    path.write_text(yaml.safe_dump({"contexts": [own], "clusters": [], "users": []}), encoding="utf-8")

    assert get.main(["-r", "kubeconfig", "-n", cluster, "-w", str(path), "--merge"]) == 0

    document = yaml.safe_load(path.read_text(encoding="utf-8"))
    assert [each["name"] for each in document["contexts"]] == ["mine", cluster]
    assert document["current-context"] == cluster


def test_kubeconfig_of_a_cluster_without_api_server(person: Person, name: str, capsys: Output) -> None:
    person.bucket.ensure()
    record = _record(name, Endpoints()).model_copy(update={"phase": Phase.CREATING})
    person.bucket.put(names.cluster_key(name), record.model_dump_json(by_alias=True).encode())
    path = person.home / "config.txt"

    assert get.main(["-r", "kubeconfig", "-n", name, "-w", str(path)]) == 1

    assert f"cluster {name} is Creating and has no API server yet" in _error(capsys)
    assert not path.exists()


def test_a_dash_is_standard_output(
    cluster: str, person: Person, monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    monkeypatch.chdir(person.home)
    assert get.main(["-r", "kubeconfig", cluster, "-w", "-"]) == 0
    assert yaml.safe_load(capsys.readouterr().out)["current-context"] == cluster
    assert not (person.home / "-").exists()
    assert get.main(["-r", "kubeconfig", cluster, "-w", "-", "--merge"]) == 2
    assert _error(capsys).startswith("wdrip: --merge: ")


def test_a_pipe_is_written_to_and_stays_one(cluster: str, person: Person) -> None:
    pipe = person.home / "pipe"
    os.mkfifo(pipe)
    with ThreadPoolExecutor() as executor:
        reader = executor.submit(pipe.read_text, encoding="utf-8")
        assert get.main(["-r", "kubeconfig", cluster, "-w", str(pipe)]) == 0
        assert yaml.safe_load(reader.result(30))["current-context"] == cluster
    assert pipe.is_fifo()


def test_a_link_stays_one(cluster: str, person: Person) -> None:
    real, link = person.home / "real", person.home / "link"
    real.write_text("", encoding="utf-8")
    link.symlink_to(real)
    assert get.main(["-r", "kubeconfig", cluster, "-w", str(link)]) == 0
    assert link.is_symlink()
    assert yaml.safe_load(real.read_text(encoding="utf-8"))["current-context"] == cluster
    assert real.stat().st_mode & 0o777 == 0o600


def test_no_folder_is_made(cluster: str, person: Person, capsys: Output) -> None:
    assert get.main(["-r", "kubeconfig", cluster, "-w", str(person.home / "kub" / "config")]) == 2
    assert f"there is no folder {person.home / 'kub'}; make it" in _error(capsys)
    assert not (person.home / "kub").exists()


@pytest.mark.parametrize("content", ["a letter: [", "just words\n", ""], ids=["no yaml", "words", "other"])
def test_a_file_of_something_else_is_not_replaced(
    cluster: str, person: Person, content: str, capsys: Output
) -> None:
    own = {"name": "mine", "context": {"cluster": "mine", "user": "me"}}
    path = person.home / "config.txt"
    content = content or yaml.safe_dump({"contexts": [own]})
    path.write_text(content, encoding="utf-8")
    assert get.main(["-r", "kubeconfig", cluster, "-w", str(path)]) == 2
    assert _error(capsys).startswith("wdrip: --write: ")
    assert path.read_text(encoding="utf-8") == content


def test_its_own_file_is_written_again(cluster: str, person: Person) -> None:
    path = person.home / "config.txt"
    for _ in range(2):
        assert get.main(["-r", "kubeconfig", cluster, "-w", str(path)]) == 0


def test_etcds_members_are_listed_with_their_problems(cluster: str, person: Person, capsys: Output) -> None:
    assert get.main(["etcd"]) == 2
    assert get.main(["etcd", cluster]) == 0
    assert "have not listed etcd's members yet" in capsys.readouterr().err

    members = (
        EtcdMember(id="a", name="m1", peer_url="", leader=True, db_size=2048, db_in_use=1024, full=True),
        EtcdMember(id="b", name="m2", peer_url=""),
        EtcdMember(id="c", name="m3", peer_url="", corrupt=True),
    )
    known = Memory(last_members=members, different_members=("b",))
    memory = StoredMemory(cluster_uid="u1", version=1, at=datetime.now(UTC), memory=known)
    person.bucket.put(names.memory_key(cluster), memory.model_dump_json().encode())
    assert get.main(["etcd", cluster]) == 0
    assert [line.split() for line in capsys.readouterr().out.splitlines()[1:]] == [
        ["m1", "leader", "unknown", "2.0KiB", "1.0KiB", "NOSPACE", "-"],
        ["m2", "voter", "unknown", "-", "-", "-", "differs"],
        ["m3", "voter", "unknown", "-", "-", "CORRUPT", "-"],
    ]
    assert get.main(["-r", "etcd", "-n", cluster, "-o", "json"]) == 0
    items = json.loads(capsys.readouterr().out)["items"]
    assert [(each["dbSize"], each["dataDiffers"]) for each in items] == [
        (2048, False),
        (None, True),
        (None, False),
    ]

    failed = memory.model_copy(update={"memory": known.model_copy(update={"comparison_failed": True})})
    person.bucket.put(names.memory_key(cluster), failed.model_dump_json().encode())
    assert get.main(["-r", "etcd", "-n", cluster, "-o", "json"]) == 0
    assert [each["dataDiffers"] for each in json.loads(capsys.readouterr().out)["items"]] == [
        None,
        True,
        None,
    ]


def test_certificates_are_listed_the_first_to_end_first(cluster: str, person: Person, capsys: Output) -> None:
    assert get.main(["certificates", cluster]) == 0
    assert "have not reported their certificates yet" in capsys.readouterr().err

    now = datetime.now(UTC)
    ends = {"/etc/kubernetes/pki/ca.crt": now + timedelta(days=9), "/etc/kubernetes/admin.conf": now}
    end = CertificateEnd(file="/etc/kubernetes/admin.conf", ends=now, read=now, every=ends)
    memory = StoredMemory(cluster_uid="u1", version=1, at=now, memory=Memory(certificates={"i-1": end}))
    person.bucket.put(names.memory_key(cluster), memory.model_dump_json().encode())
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
def test_missing_companions(arguments: list[str], field: str, person: Person, capsys: Output) -> None:
    assert get.main(arguments) == 2
    assert _error(capsys).startswith(f"wdrip: {field}: ")


def test_file_that_cannot_be_written(cluster: str, person: Person, capsys: Output) -> None:
    blocked = person.home / "file"
    blocked.write_text("", encoding="utf-8")
    assert get.main(["-r", "kubeconfig", "-n", cluster, "-w", str(blocked / "config")]) == 2
    assert _error(capsys).startswith("wdrip: --write: ")


def test_a_wide_list_says_more(cluster: str, capsys: Output) -> None:
    assert get.main(["-o", "wide"]) == 0
    head, *rows = [re.split("  +", line) for line in capsys.readouterr().out.splitlines()]
    assert head == ["NAME", "ENDPOINT", "STATUS", "VERSION", "MASTERS", "WORKERS", "REGION", "CREATED"]
    assert [cluster, "127.47.0.9/192.168.0.75", "Running, not kept", "1.20.2", "0", "0", "cn-hangzhou",
            "2026-01-02T00:00:00Z"] in rows  # fmt: skip


def test_names_and_contexts_are_completed(cluster: str, person: Person) -> None:
    assert completed("watch", cluster[:6]) == [cluster]
    assert completed("get", "-n", cluster[:6]) == [cluster]
    assert completed("get", "--context", "l") == ["local"]


def test_the_resource_may_come_first_as_in_kubectl(cluster: str, capsys: Output) -> None:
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


def test_json_has_a_kind_and_keys_of_one_form(cluster: str, capsys: Output) -> None:
    assert get.main([cluster, "-o", "json"]) == 0
    shown = json.loads(capsys.readouterr().out)
    assert (shown["apiVersion"], shown["kind"]) == ("alibabacloud.com/v1", "Cluster")
    assert get.main(["-o", "json"]) == 0
    found = json.loads(capsys.readouterr().out)
    assert (found["apiVersion"], found["kind"]) == ("alibabacloud.com/v1", "ClusterList")
    assert "_" not in "".join(_keys(found))


def _keys(content: Any) -> list[str]:
    if isinstance(content, list):
        return [key for each in content for key in _keys(each)]
    if not isinstance(content, dict):
        return []
    return [*content, *(key for each in content.values() for key in _keys(each))]


def test_wrong_secret(person: Person, monkeypatch: pytest.MonkeyPatch, capsys: Output) -> None:
    person.bucket.ensure()
    monkeypatch.setenv("ALIBABA_CLOUD_ACCESS_KEY_SECRET", "wrong")
    assert get.main([]) == 2
    assert _error(capsys).startswith("wdrip: accessKeySecret: ")


def test_a_context_is_chosen_by_an_option_of_any_verb(person: Person, capsys: Output) -> None:
    for arguments in (["get", "--context", "nowhere"], ["--context", "nowhere", "get"]):
        assert cli.main(arguments) == 2
        assert _error(capsys) == "wdrip: --context: there is no context nowhere; name one of: local"
    verbs = [
        "approve",
        "backup",
        "build",
        "create",
        "delete",
        "get",
        "migrate",
        "recover",
        "scale",
        "status",
        "watch",
    ]
    for verb in verbs:
        assert cli.main([verb, "-h"]) == 0
        assert "--context NAME" in capsys.readouterr().out, verb


def test_contexts_are_listed_and_one_is_made_current(person: Person, capsys: Output) -> None:
    text = "# mine\n" + person.config.read_text(encoding="utf-8")
    text = text.replace("contexts:\n", "contexts:\n- name: other\n  context: {provider-key: alibaba.local}\n")
    person.config.write_text(text, encoding="utf-8")
    assert cli.main(["config", "get-contexts"]) == 0
    rows = [line.split() for line in capsys.readouterr().out.splitlines()]
    assert rows == [
        ["CURRENT", "NAME", "PROVIDER", "REGION", "BUCKET"],
        ["other", "alibaba.local", "cn-hangzhou", "wdrip-index"],
        ["*", "local", "alibaba.local", "cn-hangzhou", "wdrip-index"],
    ]
    assert cli.main(["config", "use-context", "other"]) == 0
    assert person.config.read_text(encoding="utf-8") == text.replace(
        "current-context: local", 'current-context: "other"'
    )
    assert person.config.stat().st_mode & 0o777 == 0o600
    capsys.readouterr()
    assert cli.main(["config", "get-contexts", "-o", "json"]) == 0
    found = json.loads(capsys.readouterr().out)["items"]
    assert [(each["name"], each["current"]) for each in found] == [("other", True), ("local", False)]
    assert cli.main(["config", "use-context", "nowhere"]) == 2
    assert _error(capsys) == "wdrip: NAME: there is no context nowhere; name one of: other, local"


def test_unknown_context(person: Person, monkeypatch: pytest.MonkeyPatch, capsys: Output) -> None:
    monkeypatch.setenv("WDRIP_CONTEXT", "nowhere")
    assert get.main([]) == 2
    assert _error(capsys) == "wdrip: WDRIP_CONTEXT: there is no context nowhere; name one of: local"


def test_unreachable_cloud(person: Person, cloud_endpoint: str, capsys: Output) -> None:
    text = person.config.read_text(encoding="utf-8").replace(cloud_endpoint, "http://127.0.0.1:1")
    person.config.write_text(text, encoding="utf-8")
    assert get.main([]) == 2
    assert _error(capsys) == (
        "wdrip: endpoints: cannot list oss://wdrip-index/wdrip/clusters/: 127.0.0.1:1 cannot be reached, "
        "nothing listens there; check the network, and `region` and `endpoints` of the provider"
    )


@pytest.fixture
def cloud_endpoint(person: Person) -> str:
    return person.provider.oss_endpoint


def test_answers_within_its_budget_of_imports(person: Person) -> None:
    """A list needs OSS and Temporal and nothing else: no ECS or ROS SDK, no Kubernetes client."""
    sdks = ("alibabacloud_ecs20140526", "alibabacloud_ros20190910", "kubernetes")
    heavy = ("aiohttp", *sdks)
    script = (
        "import sys; from starters.get import main; code = main([]);"
        f"print([name for name in {heavy!r} if name in sys.modules], file=sys.stderr); sys.exit(code)"
    )
    person.bucket.ensure()
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert done.stderr.splitlines()[-1] == "[]"


def test_packages_of_several_versions_stand_side_by_side_oldest_first(person: Person, capsys: Output) -> None:
    def entry(version: str, etcd: str, coredns: str | None) -> PackageEntry:
        versions = PackageVersions(
            kubernetes=version, etcd=etcd, containerd="2.4.3", runc="1.5.3", cni="1.10.0", coredns=coredns
        )
        name = f"kubernetes-v{version}-linux-amd64"
        return PackageEntry(
            name=name, key=name, size=265_400_000, sha256="0" * 64, architecture="amd64", origin="modules",
            versions=versions,
        )  # fmt: skip

    person.bucket.ensure()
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
    person.bucket.put(names.PACKAGE_INDEX_KEY, json.dumps(document).encode())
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
        assert [each.get("name") for each in shown] == [
            "kubernetes-v1.37.3-linux-amd64",
            "kubernetes-v1.9.2-linux-amd64",
            "a-v1-linux-amd64",
            None,
        ]
    finally:
        person.bucket.delete(names.PACKAGE_INDEX_KEY)


def test_a_bucket_without_packages_says_how_to_make_one(person: Person, capsys: Output) -> None:
    person.bucket.delete(names.PACKAGE_INDEX_KEY)
    assert get.main(["-r", "packages"]) == 0
    assert "wdrip build --upload" in capsys.readouterr().err


def test_packages_of_one_cluster_are_refused(person: Person, capsys: Output) -> None:
    assert get.main(["-r", "packages", "-n", "x"]) == 2
    assert _error(capsys).startswith("wdrip: --name: ")
