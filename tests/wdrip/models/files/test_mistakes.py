"""A value that wdrip knows to be a mistake is rejected, with a message that never quotes a secret."""

import re
from datetime import datetime, timedelta
from functools import partial
from itertools import product
from zoneinfo import ZoneInfo

import pytest

from starters.client.cluster_file import read_cluster_file
from starters.client.settings import apply_policy_changes
from starters.view.config import format_config
from tests.wdrip.models.files.samples import (
    AUDIT,
    CLUSTER,
    access,
    audit,
    cluster,
    edited,
    in_kubernetes,
    load_access,
    mistakes_of,
    refusal,
)
from tests.world.examples import ACCESS
from wdrip.clients.temporal.connection import connect_settings
from wdrip.errors import InvalidInput
from wdrip.models.config.audit_policy import AuditPolicy
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.config_file import ConfigFile
from wdrip.security.encryption import generate_key_file

MAIL = f"""{ACCESS}notifications:
  receivers:
  - name: mail
    type: email
    from: wdrip@a.example
    to: [oncall@a.example]
    url: smtps://a.example
"""
HOOK = f"{ACCESS}notifications:\n  receivers:\n  - name: chat\n    type: dingtalk\n    url: "


def with_registry(host, mirror="https://a.example"):
    return edited(
        CLUSTER, "runtime:\n", f"runtime:\n  registries: [{{host: {host}, mirrors: ['{mirror}']}}]\n"
    )


def with_copy(region):
    return f"{CLUSTER}backup: {{copyTo: {{bucket: spare, region: {region}}}}}"


def test_ordinary_files_are_accepted():
    for text in (
        CLUSTER,
        with_registry("docker.io", "http://10.0.0.255:5000"),
        with_copy("''"),
        with_copy("ap-southeast-1"),
        with_copy("cn-shanghai-finance-1"),
    ):
        assert mistakes_of(ClusterConfig, text) == []
    for text in (
        f"{MAIL}    secret: # none yet",
        f"{MAIL}    secret: &own a\n    user: *own",
        f"{HOOK}https://a.example/告警?a=1&b=2 # 值班群",
    ):
        assert mistakes_of(ConfigFile, text) == []


@pytest.mark.parametrize(
    ("text", "field", "cause"),
    [
        (edited(CLUSTER, "192.168.0.1", "192.168.0.256"), "sans[0]", "is not an IP address"),
        (edited(CLUSTER, "192.168.0.1", "192.168.001.010"), "sans[0]", "without leading zeros"),
        (edited(CLUSTER, "1.20.4-aliyun.1", '"1.２0.4"'), "kubernetes.version", "full-width character"),
        (edited(CLUSTER, "registry: ", "registry: 10.0.0.256:5000/"), "registry", "not an IP address"),
        (with_registry("10.0.0.256"), "runtime.registries[0].host", "not an IP address"),
        (with_registry("quay.io", "http://10.0.0.256:5000"), "runtime.registries[0].mirrors[0]", "not an IP"),
        (with_registry("registry-1.docker.io"), "runtime.registries[0].host", "write docker.io"),
        (with_registry("hub.docker.com"), "runtime.registries[0].host", "write docker.io"),
        (with_registry("harbor"), "runtime.registries[0].host", "no dot or port"),
        (with_copy("oss-cn-shenzhen"), "backup.copyTo.region", "write cn-shenzhen ("),
        (with_copy("oss-us-west-1-internal.aliyuncs.com"), "backup.copyTo.region", "write us-west-1 ("),
        (with_copy("cn-shenzhen-e"), "backup.copyTo.region", "write cn-shenzhen ("),
        (
            in_kubernetes("oidc: {issuerUrl: 'https://a.example', clientId: '${ID}'}"),
            "kubernetes.oidc.clientId",
            "unexpanded variable ${ID}",
        ),
    ],
    ids=lambda value: "" if "\n" in value else value,
)
def test_value_that_cannot_do_what_was_meant_is_named(text, field, cause):
    (error,) = mistakes_of(ClusterConfig, text)
    assert error.startswith(f"{field}: ")
    assert cause in error


@pytest.mark.parametrize(
    ("written", "cause"),
    [
        ("1.30 ＃注释", "full-width character (＃"),
        ("1.30＃注释", "full-width character (＃"),
        ("1.30#注释", "`#` without a space"),
        ("1.30# 注释", "`#` without a space"),
        ("A=true，B=true", "full-width comma"),
        ("/var/${NAME}/log", "unexpanded variable ${NAME}"),
        ("$NAME", "shell variable"),
    ],
)
def test_argument_is_rejected_unless_it_is_in_quotes(written, cause):
    plain, quoted = (
        in_kubernetes(f"apiServer:\n  extraArgs:\n    a: {text}") for text in (written, f'"{written}"')
    )
    assert cluster(format_config(cluster(quoted))) == cluster(quoted).without_token()
    assert cluster(quoted).kubernetes.api_server.extra_args == {"a": written}
    (error,) = mistakes_of(ClusterConfig, plain)
    assert cause in error
    assert error.endswith(f"(file.yaml, line {plain.splitlines().index(f'      a: {written}') + 1})")
    assert mistakes_of(ClusterConfig, quoted) == []


def test_full_width_comma_between_brackets_is_named():
    for joined in ("verbs: [get，list]", "users: [张三，李四]"):
        (error,) = mistakes_of(AuditPolicy, edited(AUDIT, "verbs: [get, list]", joined))
        assert "[0]: has a full-width comma" in error
    for meant in ('users: ["张三，李四"]', "users:\n  - 张三，李四"):
        text = edited(AUDIT, "verbs: [get, list]", meant)
        assert (audit(text).rules[0].users, mistakes_of(AuditPolicy, text)) == (["张三，李四"], [])


@pytest.mark.parametrize(
    ("written", "cause"),
    [
        ("&Zq9x", "begins with `&`"),
        ("&Zq9x rest", "begins with `&`"),
        ("#Zq9x", "begins with `#`"),
        ("$Zq9x", "shell variable"),
        ("a${Zq9x}c", "an unexpanded variable;"),
        ("Zq9xＱ", "a full-width character;"),
    ],
)
def test_password_that_is_not_read_as_it_looks_is_named_but_not_quoted(written, cause):
    def password(text):
        secret = access(text).notifications.receivers[0].secret
        return secret and secret.get_secret_value()

    plain, quoted = (f"# 告警\n{MAIL}    secret: {text}\n" for text in (written, f"'{written}'"))
    (error,) = mistakes_of(ConfigFile, plain)
    assert cause in error
    assert "Zq9x" not in error
    assert password(quoted) == written


def test_lost_password_is_the_cause_of_the_error_that_it_is_missing():
    message = refusal(access, f"{MAIL}    user: wdrip\n    secret: &Zq9x\n")
    assert "secret: begins with `&`" in message
    assert "Zq9x" not in message


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (f"{HOOK}https://a.example/?token=Zq9x（值班群）", "url: has a comment"),
        (f"{HOOK}https://a.example/?token=Zq9x(oncall)", "url: has a comment"),
        (f"{HOOK}https://a.example/?token=Zq9x值班群", "url: has a comment"),
        (f"{HOOK}https://a.example/?a=1&amp;token=Zq9x", "write `&`"),
        (f"{HOOK}'https://a.example/?token=${{Zq9x}}'", "an unexpanded variable"),
        (f"{HOOK}http://10.0.0.256/Zq9x", "not an IP address"),
        (f"{ACCESS}notifications:\n  heartbeat:\n    url: https://a.example/Zq9x,", "url: has a comment"),
        (edited(MAIL, "smtps://a.example", "smtp://a.example:465"), "begin it with smtps://"),
        (edited(MAIL, "smtps://a.example", "smtps://a.example:587"), "begin it with smtp://"),
        (edited(ACCESS, "LTAIexample", "$KEY_ID"), "accessKeyId: looks like a shell variable"),
        (edited(ACCESS, "very-secret", "'%KEY_SECRET%'"), "accessKeySecret: looks like a shell variable"),
        (edited(ACCESS, "cn-hangzhou", "local"), "region: is not a region id"),
        (edited(ACCESS, "cn-hangzhou", "oss-cn-hangzhou"), "write cn-hangzhou"),
        (f"{ACCESS}temporal:\n  namespace: ${{NS}}", "temporal.namespace: has the unexpanded variable"),
    ],
    ids=lambda value: "" if "\n" in value else value,
)
def test_mistaken_setting_stops_a_command(tmp_path, text, cause):
    def use(text):
        config = load_access(tmp_path, text)
        config.provider()
        connect_settings(config)

    message = refusal(use, text)
    assert cause in message
    assert "Zq9x" not in message


@pytest.mark.parametrize(
    "text",
    [
        edited(ACCESS, "very-secret", "&unused very-secret"),
        f"{ACCESS}      securityToken: #none\n",
        edited(ACCESS, "cn-hangzhou", "local") + "      endpoints: {oss: 'http://127.0.0.1:1'}\n",
    ],
    ids=["anchor", "comment", "own region"],
)
def test_unusual_setting_that_is_read_as_meant_is_accepted(tmp_path, text):
    provider = load_access(tmp_path, text).provider()
    assert (provider.access_key_secret.get_secret_value(), provider.security_token) == ("very-secret", None)


def test_tag_that_a_message_advises_makes_the_value_accepted(tmp_path):
    assert "write `!!str` before the value" in refusal(cluster, with_registry("registry-1.docker.io"))
    assert (
        cluster(with_registry("!!str registry-1.docker.io"))
        .runtime.registries[0]
        .host.endswith("1.docker.io")
    )
    assert "write `!!str` before the value" in refusal(access, f"{MAIL}    secret: '${{a}}'")
    receiver = load_access(tmp_path, f"{MAIL}    secret: !!str '${{a}}'").file.notifications.receivers[0]
    assert receiver.secret.get_secret_value() == "${a}"


@pytest.mark.parametrize("hours", range(1, 12))
def test_zone_with_the_opposite_sign_is_rejected_with_a_name_for_each_meaning(hours):
    def window(zone):
        text = f"{CLUSTER}maintenanceWindows: [{{schedule: 0 2 * * 6, timeZone: {zone}}}]"
        return cluster(text).maintenance_windows[0]

    advised = re.findall(r"(\S+) for UTC([-+]\d+)", refusal(window, f"Etc/GMT+{hours}"))
    assert [int(offset) for _, offset in advised] == [hours, -hours]
    for (zone, offset), month in product(advised, (1, 7)):
        time = datetime(2027, month, 1, tzinfo=ZoneInfo(window(zone).time_zone))
        assert time.utcoffset() == timedelta(hours=int(offset))


def test_worker_count_above_one_is_rejected_and_names_the_node_pool(tmp_path):
    def read(count):
        (tmp_path / "file").write_text(edited(CLUSTER, "workerCount: 1", f"workerCount: {count}"))
        return read_cluster_file(tmp_path / "file").config.iaas.worker_count

    assert (read(0), read(1)) == (0, 1)
    assert "`spec.infra.desiredCapacity: 2` in the NodePool" in refusal(read, 2)


def test_context_may_have_full_width_characters(tmp_path):
    config = load_access(tmp_path, ACCESS.replace("devEnv", "dev（1）"))
    assert (config.current_context, config.provider().key) == ("dev（1）", "alibaba.dev")


def test_invisible_character_is_the_cause_of_an_unknown_context(tmp_path):
    config = load_access(tmp_path, edited(ACCESS, "current-context: devEnv", "current-context: devEnv\u3000"))
    assert refusal(config.provider, None).startswith("current-context: has a full-width space")


def test_two_different_entries_of_one_name_are_rejected(tmp_path):
    entry, load = ACCESS.partition("providers:\n")[2], partial(load_access, tmp_path)
    assert load(ACCESS + entry).provider().bucket == "wdrip-index"
    message = refusal(load, ACCESS + entry.replace("wdrip-index", "another"))
    assert message.startswith("providers[1].name: is the same in two different entries, in lines 9 and 17")
    contexts = edited(ACCESS, "contexts:\n", "contexts:\n- {name: devEnv, context: {provider-key: first}}\n")
    assert refusal(load, contexts).startswith("contexts[1].name: is the same")


@pytest.mark.parametrize(
    ("written", "cause"),
    [
        (r"~\keys\a.key", "is a Windows path"),
        (r"'%APPDATA%\a.key'", "is a Windows path"),
        ("'%APPDATA%/a.key'", "is a Windows path"),
        ("D:/keys/a.key", "is a Windows path"),
        (r'"keys\new.key"', "backslash in double quotes"),
        ("～/a.key", "full-width character"),
        ("$KEYS/a.key", "is not set"),
    ],
)
def test_mistaken_path_of_the_key_is_rejected_unless_a_key_is_there(tmp_path, monkeypatch, written, cause):
    monkeypatch.chdir(tmp_path)
    config = load_access(tmp_path, f"{ACCESS}      encryptionKeyFile: {written}\n")
    assert cause in refusal(config.provider, None)

    text = config.file.providers[0].provider.value.encryption_key_file
    path = (tmp_path if "$" in text else config.path.parent) / text
    path.parent.mkdir(parents=True, exist_ok=True)
    path.touch()
    assert config.provider().encryption_key_file == path


def test_key_is_created_in_the_home_of_a_domain_user(tmp_path):
    assert generate_key_file(tmp_path / "ACME\\li" / ".wdrip" / "encryption.key")


def test_set_rejects_what_a_file_rejects_but_not_what_the_policy_already_has():
    with pytest.raises(InvalidInput, match=r"copyTo\.region: is the name of an OSS endpoint"):
        apply_policy_changes(BackupPolicy(), ["copyTo.bucket=spare", "copyTo.region=oss-cn-shenzhen"])
    stored = BackupPolicy.model_validate({"copyTo": {"bucket": "spare", "region": "oss-cn-shenzhen"}})
    assert apply_policy_changes(stored, ["keep=9"]).keep == 9


def test_port_above_65535_is_rejected():
    for text in (with_registry("a.example:65536"), with_registry("docker.io", "http://10.0.0.1:70000/v2")):
        (error,) = mistakes_of(ClusterConfig, text)
        assert "has a port above 65535" in error
    assert mistakes_of(ClusterConfig, with_registry("a.example:65535")) == []
