"""An error shows the file, the line, the cause and the remedy, but never a secret."""

import pytest

from tests.wdrip.models.files.samples import (
    CLUSTER,
    MANIFEST,
    access,
    cluster,
    edited,
    in_kubernetes,
    load_access,
    manifests,
    refusal,
)
from tests.world.examples import ACCESS
from wdrip.errors import InvalidInput

SECRET = "very-secret"


def assert_shown(message, text, line, *named):
    number = next(number for number, each in enumerate(text.split("\n"), 1) if line in each)
    first = message.splitlines()[0]
    assert f", line {number}: `" in first, message
    assert [part for part in named if part not in first] == [], message


@pytest.mark.parametrize(
    ("old", "new", "named"),
    [
        ("workerCount: 1", "workerCount：1", ["full-width colon", "`workerCount：1`", "config.yaml"]),
        ("zoneid: cn-hangzhou-k", "zoneid：cn-hangzhou-k", ["full-width colon", "`zoneid：cn-hangzhou-k`"]),
        ("netMask: 25", "netMask： 25", ["full-width colon"]),
        ("clusterid: ", "clusterid：", ["full-width colon"]),
        ("mode: ipvs", "mode:ipvs", ["lacks the space after a colon"]),
        ("mode: ipvs", "mode:\u3000ipvs", ["full-width space"]),
        ("  mode: ipvs", "\tmode: ipvs", ["tab in the indentation"]),
        ("  netMask: 25", "\u3000netMask: 25", ["full-width space"]),
        ("mode: ipvs", "mode: “ipvs”", ["network.mode", "curly quote", "`mode: “ipvs”`"]),
        ('type: "cloud_essd"', 'type: "cloud_essd”', ["curly quote"]),
        ('type: "cloud_essd"', 'type: "cloud_essd', ["quote that is not closed"]),
        ("netMask: 25", "netMask: ２５", ["network.netMask", "full-width character", "type `2`"]),
        ("cluster.domain", "cluster。domain", ["network.domain", "type `.`"]),
        ("cn-hangzhou-k", "${ZONE}", ["iaas.zoneid", "unexpanded variable ${ZONE}"]),
        ("namespace: default", "addons: {metricsServer: ${METRICS}}", ["unexpanded variable ${METRICS}"]),
        ("namespace: default", "namespace: {{ ns }}", ["template"]),
        ("- 192.168.0.1", "-192.168.0.1\n  -192.168.0.2", ["sans", "lacks the space after a dash"]),
        ("namespace: default", "-192.168.0.2", ["lacks the space after a dash"]),
        ('region: "cn-hangzhou"', "region: 华东1（杭州）", ["iaas.region", "write one such as cn-hangzhou"]),
        ('region: "cn-hangzhou"', "region: oss-cn-hangzhou", ["OSS endpoint", "write cn-hangzhou"]),
        ("cn-hangzhou-k", "杭州（可用区K）", ["iaas.zoneid", "write one such as cn-hangzhou-k"]),
        ("cn-hangzhou-k", "$ZONE", ["iaas.zoneid", "shell variable"]),
        ("namespace: default", "backup: {copyTo: {bucket: 'oss://spare'}}", ["bucket", "without `oss://`"]),
        ("namespace: default", "backup: {copyTo: {bucket: Spare}}", ["bucket", "lower-case letters"]),
        ("namespace: default", "backup: {copyTo: spare}", ["backup.copyTo", "indent `bucket: …` below it"]),
        ("192.168.0.1", "*.example.com", ["in quotes", "`- *.example.com`"]),
        ("podcidr", "podCIDR", ["did you mean `podcidr`?", "`podCIDR: 172.16.0.1/16`"]),
        ("1.20.4-aliyun.1", "1.30", ["kubernetes.version", "is not a version", "`version: 1.30`"]),
        ("namespace: default", "certificatesAfter: 20261221", ["certificatesAfter", "lacks the time"]),
        ("namespace: default", "certificatesAfter: 2026122108", ["certificatesAfter"]),
        (
            "namespace: default",
            "certificatesAfter: 2026-02-30T08:00:00Z",
            ["certificatesAfter", "not a valid date", "T08:00:00Z`"],
        ),
        ("clusterid: ", "```yaml\nclusterid: ", ["code fence"]),
        ("namespace: default", "// a note", ["begin it with `#`"]),
        ("namespace: default", "clusterid: other", ["duplicate key, first in line 1"]),
    ],
)
def test_mistake_is_named_with_its_line(old, new, named):
    text = edited(CLUSTER, old, new)
    assert_shown(refusal(cluster, text), text, new.splitlines()[0], *named)


@pytest.mark.parametrize(
    ("text", "line", "cause"),
    [
        (CLUSTER + "backup:\n  cron: */10 * * * *\n", "cron: */10 * * * *", "put the value in quotes"),
        (in_kubernetes("oidc:\n  usernamePrefix: oidc:"), "usernamePrefix: oidc:", "put the value in quotes"),
        (CLUSTER + "backup:\n  keep:8\n", "keep:8", "lacks the space after a colon"),
        (CLUSTER + "---\nclusterid: second\n", "clusterid: second", "second document"),
    ],
)
def test_line_is_quoted(text, line, cause):
    assert_shown(refusal(cluster, text), text, line, f"`{line}`", cause)


def test_role_in_place_of_its_section_is_told_its_key():
    text = f"{ACCESS}      credentials:\n        assumeRole: acs:ram::42:role/operator\n"
    assert "assumeRole: must have keys below it; indent `roleArn: …` below it" in refusal(access, text)


@pytest.mark.parametrize("names", ["prod, test", "Prod"])
def test_receiver_for_a_name_that_no_cluster_can_have_is_rejected(names):
    receiver = f"{{name: a, type: slack, url: 'https://a.example', clusters: ['{names}']}}"
    assert "can match no cluster" in refusal(access, f"{ACCESS}notifications:\n  receivers: [{receiver}]")


@pytest.mark.parametrize(("old", "new"), [("kind: ", "kind："), ("name: ", "name："), ("v1", "v1：")])
def test_mistake_in_a_manifest_is_named_with_its_line(old, new):
    text = edited(MANIFEST, old, new)
    assert_shown(refusal(manifests, text), text, new, "addons.manifests[0]", "addon.yaml", "full-width colon")


@pytest.mark.parametrize(
    "line",
    [
        "accessKeySecret：Zq9x", "accessKeySecret:Zq9x", "accessKeySecret Zq9x",
        "accessKeySecret=Zq9x", "Zq9x",
        "acessKeySecrt: Zq9x", "sk: Zq9x", "accessKeySecret: *Zq9x", "accessKeySecret: !Zq9x", "- Zq9x",
        'accessKeySecret: "Zq9x', "accessKeySecret: Zq9x: a",
        "accessKeySecret: [Zq9x]", "accessKeySecret: “Zq9x”",
        "accessKeySecret:\n        - Zq9x", "accessKeySecret:\n      Zq9x", "accessKeySecret: ${A:-Zq9x}",
        "accessKeySecret: a\n      accessKeySecret: Zq9x", "versionPolicy: any # Zq9x",
        "endpoints: {accessKeySecret:Zq9x}", "endpoints: {ecs: 1, accessKeySecret: Zq9x}",
        "endpoints: {ecs: 'https://user:Zq9x@host/path'}", "accessKeySecret: |\n        a\n       Zq9x: [",
        "securityToken:\n      Zq9x==", "securityTokenZq9x==", "endpoints: {ecs: 'https://u:a/Zq9x@host'}",
    ],
)  # fmt: skip
def test_secret_is_in_no_error(tmp_path, line):
    message = refusal(lambda text: load(tmp_path, text), edited(ACCESS, f"accessKeySecret: {SECRET}", line))
    assert "config, line " in message
    assert "Zq9x" not in message


@pytest.mark.parametrize(
    "line",
    [
        "heartbeat: https://a.example/Zq9x",
        "receivers: [https://a.example/hook/Zq9x]",
        "receivers: [{name: https://a.example/hook/Zq9x}]",
        'receivers: [{name: a, type: slack, url "https://a.example/Zq9x"}]',
        "receivers: [{name: a, type: feishu, url: 'https://a.example', secret: a,Zq9x}]",
        "receivers: [{name: a, Zq9x, type: feishu}]",
    ],
)
def test_secret_of_a_receiver_is_in_no_error_wherever_it_is_written(line):
    message = refusal(access, f"{ACCESS}notifications:\n  {line}\n")
    assert "config, line " in message
    assert "Zq9x" not in message
    assert "lacks the space" not in message


def test_unknown_key_without_a_value_is_still_named():
    for backup in ("backup: {kep: }", "backup:\n  kep:\n"):
        assert refusal(cluster, CLUSTER + backup).startswith("backup.kep: is unknown; did you mean `keep`")


def test_password_of_a_registry_is_in_no_error():
    assert "Zq9x" not in refusal(cluster, edited(CLUSTER, "registry: ", "registry: user:Zq9x@"))


def test_value_of_a_container_variable_is_in_no_error():
    for rest in ("    value:\n - Zq9x", "    value: ''\n    - Zq9x"):
        assert "Zq9x" not in refusal(manifests, f"{MANIFEST}env:\n  - name: 'A'\n{rest}\n")
    assert "Zq9x" not in refusal(manifests, f"{MANIFEST}env:\n- name: 'A'\n  - Zq9x\n")


def test_argument_without_a_value_is_rejected_unless_it_has_quotes():
    text = "apiServer:\n  extraArgs:\n    emulated-version: "
    assert "has no value" in refusal(cluster, in_kubernetes(text))
    assert cluster(in_kubernetes(f'{text}""')).kubernetes.api_server.extra_args == {"emulated-version": ""}


def test_value_of_a_kubernetes_secret_is_in_no_error():
    secret = edited(MANIFEST, "ConfigMap", "Secret")
    assert "Zq9x" not in refusal(manifests, edited(secret, "data:\n  text: hello", "dta:\n  text: Zq9x: a"))


def load(tmp_path, text, **environment):
    return load_access(tmp_path, text, **environment).provider()


def test_placeholder_is_accepted_where_the_environment_overrides_it(tmp_path):
    text = edited(ACCESS, "LTAIexample", "${ALIBABA_CLOUD_ACCESS_KEY_ID}")
    assert load(tmp_path, text, ALIBABA_CLOUD_ACCESS_KEY_ID="LTAIother").access_key_id == "LTAIother"
    with pytest.raises(InvalidInput, match="unexpanded variable"):
        load(tmp_path, text)
    with pytest.raises(InvalidInput, match=r"ALIBABA_CLOUD_ACCESS_KEY_ID: .*U\+000D"):
        load(tmp_path, text, ALIBABA_CLOUD_ACCESS_KEY_ID="LTAIother\r")


@pytest.mark.parametrize(
    ("written", "meant"), [("$HOME/a.key", "a.key"), ("${HOME}/a.key", "a.key"), ("a.key", "settings/a.key")]
)
def test_key_file_is_expanded_and_relative_to_the_configuration(tmp_path, monkeypatch, written, meant):
    (current := tmp_path / "current").mkdir()
    monkeypatch.chdir(current)
    text = f"{ACCESS}      encryptionKeyFile: {written}\n"
    assert load(tmp_path, text).encryption_key_file == tmp_path / meant

    # A file of that name in the current directory makes no difference.
    (current / written).parent.mkdir(exist_ok=True)
    (current / written).touch()
    assert load(tmp_path, text).encryption_key_file == tmp_path / meant


def test_token_from_the_environment_is_checked_like_the_key(tmp_path):
    with pytest.raises(InvalidInput, match="ALIBABA_CLOUD_SECURITY_TOKEN: has a carriage return"):
        load(tmp_path, ACCESS, ALIBABA_CLOUD_ACCESS_KEY_ID="STS.a", ALIBABA_CLOUD_SECURITY_TOKEN="token\r")


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("deploymentSet: 0", "write `true` or `false`"),
        ("deploymentSet: 'true'", "write the value without quotes"),
        ("tags: {环境：生产}", "has a full-width colon"),
        ("tags: {stage:live}", "lacks the space after a colon"),
        ("tags:\n    room: #三", "begins with `#`"),
        ("tags: [{Key: a, Value: b}]", "one `name: value` line for each entry"),
        ("datadisks: []", "`spec.infra.dataDisks` of a NodePool"),
        ("desiredCapacity: 2", "`spec.infra.desiredCapacity` of a NodePool"),
    ],
)
def test_error_in_iaas_names_its_cause(line, message):
    assert message in refusal(cluster, edited(CLUSTER, "iaas:\n", f"iaas:\n  {line}\n"))


def test_invalid_duration_is_explained_with_the_units():
    assert "units d, h, m and s" in refusal(cluster, CLUSTER + "backup: {intervalSeconds: 1 fortnight}")
