"""`wdrip create --dry-run` and `--config -`, without a cloud, Temporal or `~/.wdrip/config`."""

import gc
import gzip
import io
import json
import runpy
import socket
from textwrap import indent

import pytest
import yaml

from starters import create
from starters.client.cluster_file import read_cluster_file
from starters.view.config import format_config
from tests.starters.errors import assert_invalid, error_line
from tests.wdrip.models.files.samples import AUDIT, CLUSTER, MANIFEST, cluster, edited, in_kubernetes
from wdrip.models.config import manifests

TOKEN = "abcdef.0123456789abcdef"


@pytest.fixture(autouse=True)
def alone(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("WDRIP_CONFIG", str(tmp_path / "missing"))
    monkeypatch.setattr(socket.socket, "connect", lambda *_: pytest.fail("a connection was opened"))


@pytest.fixture
def dry_run(tmp_path):
    def run(text, *options):
        (tmp_path / "config.yaml").write_text(text, encoding="utf-8")
        return create.main(["--config", "config.yaml", "--dry-run", *options])

    return run


def test_configuration_is_printed_as_understood_without_the_token(dry_run, tmp_path, capsys):
    (tmp_path / "policies").mkdir()
    (tmp_path / "policies" / "audit.yaml").write_text(AUDIT, encoding="utf-16")
    text = in_kubernetes(f"kubeadmToken: {TOKEN}\nauditPolicyFile: policies\\audit.yaml")

    assert dry_run(text) == 0
    printed = capsys.readouterr().out
    assert dry_run(text, "-o", "json") == 0

    document = json.loads(capsys.readouterr().out)
    assert yaml.safe_load(printed) == document
    assert (document["network"]["podcidr"], document["backup"]["keep"]) == ("172.16.0.0/16", 4)
    assert document["kubernetes"]["auditPolicy"]["rules"][1]["level"] == "Metadata"
    assert TOKEN not in printed
    assert "kubeadmToken" not in printed
    assert sorted(path.name for path in tmp_path.iterdir()) == ["config.yaml", "policies"]


def test_same_meaning_gives_the_same_bytes(dry_run, capsys):
    one = (
        in_kubernetes("scheduler: {extraArgs: {v: 2, profiling: off}}")
        + "certificatesAfter: 2026-12-21T08:00:00Z"
    )
    other = in_kubernetes("scheduler: {extraArgs: {profiling: false, v: '2'}}")
    other = "certificatesAfter: 2026-12-21T16:00:00+08:00\nbackup: {keep: 04}\n" + edited(
        other, "40G", "40Gi"
    )
    printed = []
    for text in (one, other):
        assert dry_run(text) == 0
        printed.append(capsys.readouterr().out)
    assert printed[0] == printed[1]


PEM = "-----BEGIN CERTIFICATE-----\\nAAAA\\n-----END CERTIFICATE-----"


@pytest.mark.parametrize(
    ("template", "usual", "other"),
    [
        (edited(CLUSTER, "1.20.4-aliyun.1", "@"), "1.37.3", "v1.37.3"),
        (edited(CLUSTER, "v3.4.3", "@"), "v3.4.3", "3.4.3"),
        (edited(CLUSTER, "19.03.5", "@"), "19.03.5", "v19.03.5"),
        (edited(CLUSTER, "40G", "@"), "40G", '"4０G"'),
        (
            edited(CLUSTER, "iaas:\n", "iaas:\n  zones: [@]\n"),
            "cn-hangzhou-j",
            "cn-hangzhou-k, cn-hangzhou-j",
        ),
        (edited(CLUSTER, "192.168.0.1", "@"), "a.example", "a.example\n  - a.example"),
        (CLUSTER + "backup: {cron: '@'}", "0 2 10 * *", "00  02 10 * * "),
        (CLUSTER + "maintenanceWindows: [{schedule: 0 2 * * 6, duration: @}]", "1d1h30m", "1530m"),
        (CLUSTER + "apiEndpoint: {allowedSources: [@]}", "1.1.1.1/32, 2.2.2.2/32", "2.2.2.2, 1.1.1.1"),
        (CLUSTER + "addons: {manifests: [@]}", "addon.yaml", "./addon.yaml"),
        (
            in_kubernetes("auditPolicy:\n" + indent(edited(AUDIT, "get, list", "@"), "  ")),
            "get, list",
            "list, get",
        ),
        (in_kubernetes('oidc: {issuerUrl: "https://a.example", clientId: a, ca: "@"}'), f"{PEM}\\n", PEM),
    ],
    ids=lambda value: value if len(value) < 30 else "",
)
def test_spellings_of_one_value_are_printed_alike(dry_run, tmp_path, capsys, template, usual, other):
    (tmp_path / "addon.yaml").write_text(MANIFEST, encoding="utf-8")
    assert dry_run(template.replace("@", other)) == 0
    assert capsys.readouterr().out == format_config(cluster(template.replace("@", usual))) + "\n"


def test_standard_input_is_read_with_files_relative_to_the_current_directory(tmp_path, monkeypatch, capsys):
    (tmp_path / "addon.yaml").write_text(MANIFEST, encoding="utf-8")
    content = f"{CLUSTER}addons: {{manifests: [addon.yaml, $HOME/addon.yaml]}}".encode("utf-16")
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(content)))

    assert create.main(["--config", "-", "--dry-run"]) == 0

    assert capsys.readouterr().out.startswith("clusterid: prod\n")


@pytest.mark.parametrize(
    ("text", "field"),
    [
        (CLUSTER + "addons: {manifests: [config.yaml]}", "addons.manifests[0]"),
        (in_kubernetes("auditPolicyFile: missing.yaml"), "kubernetes.auditPolicyFile"),
        (in_kubernetes("kubelet: {maxPod: 9}"), "kubernetes.kubelet.maxPod"),
        (
            in_kubernetes("apiServer: {extraArgs: {etcd-prefix: a}}"),
            "kubernetes.apiServer.extraArgs.etcd-prefix",
        ),
    ],
    ids=["manifest", "audit policy", "kubelet", "argument"],
)
def test_what_a_create_would_reject_is_rejected(dry_run, capsys, text, field):
    assert dry_run(text) == 2
    assert_invalid(error_line(capsys), field)


@pytest.mark.parametrize(
    "text",
    [None, in_kubernetes("auditPolicyFile: big"), CLUSTER + "addons: {manifests: [big]}"],
    ids=["cluster", "audit", "manifest"],
)
def test_file_of_100_mb_is_rejected_with_the_limit(dry_run, tmp_path, capsys, text):
    with (tmp_path / "big").open("wb") as file:
        file.truncate(100_000_000)
    assert (dry_run(text) if text else create.main(["--config", "big"])) == 2
    assert_invalid(error_line(capsys), "big", "larger than the limit", "docs/reference/files.md")


def test_collector_runs_again_after_manifests_are_rejected(dry_run):
    assert dry_run(CLUSTER + "addons: {manifests: [missing.yaml]}") == 2
    assert gc.isenabled()


def test_output_format_without_dry_run_creates_nothing(capsys):
    assert create.main(["--config", "config.yaml", "-o", "json"]) == 2
    assert_invalid(error_line(capsys), "--output", "--dry-run")


@pytest.mark.parametrize(("argument", "code"), [("--help", 0), ("--context=other", 2)])
def test_worker_does_not_start_when_it_is_given_an_argument(monkeypatch, capsys, argument, code):
    monkeypatch.setattr("sys.argv", ["worker", argument])
    monkeypatch.setattr("wdrip.process_exit.exit_process", lambda _: pytest.fail("the worker was started"))
    with pytest.raises(SystemExit) as stopped:
        runpy.run_module("worker", run_name="__main__")
    assert stopped.value.code == code
    assert "usage: python -m worker" in "".join(capsys.readouterr())


def test_mistakes_of_the_file_and_its_audit_policy_are_errors(dry_run, tmp_path, capsys):
    (tmp_path / "audit.yaml").write_text(edited(AUDIT, "get, list", "get，list"), encoding="utf-8")
    assert dry_run(edited(in_kubernetes("auditPolicyFile: audit.yaml"), "192.168.0.1", "10.0.0.256")) == 2
    printed = capsys.readouterr()
    assert printed.out == ""
    assert "wdrip: sans[0]: is not an IP address" in printed.err
    assert "(audit.yaml, line 5)" in printed.err


@pytest.mark.parametrize(
    "path", [r"extra\nginx.yaml", r"extra\traefik.yaml", r"extra\app.yaml", r"extra\01.yaml"]
)
def test_backslash_that_double_quotes_have_swallowed_is_named(dry_run, capsys, path):
    assert dry_run(f'{CLUSTER}addons: {{manifests: ["{path}"]}}') == 2
    assert_invalid(error_line(capsys), "addons.manifests[0]", "backslash in double quotes", "with `/`")


def test_no_manifest_is_read_after_the_one_that_exceeds_the_total(dry_run, tmp_path, monkeypatch, capsys):
    for name in ("a.yaml", "b.yaml"):
        (tmp_path / name).write_text(MANIFEST)
    both = f"{CLUSTER}addons: {{manifests: [a.yaml, b.yaml]}}"
    assert dry_run(both) == 0
    size = len(gzip.decompress(read_cluster_file(tmp_path / "config.yaml").manifests))
    monkeypatch.setattr(manifests, "MAX_BYTES", size)
    assert dry_run(both) == 0
    capsys.readouterr()

    monkeypatch.setattr(manifests, "MAX_BYTES", size - 1)
    assert dry_run(edited(both, "b.yaml", "b.yaml, missing.yaml")) == 2
    assert_invalid(error_line(capsys), "addons.manifests", "once b.yaml is added")
