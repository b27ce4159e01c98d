"""Values of wdrip's own files are read as typed, and manifests as kubectl reads them."""

import json
import random
from datetime import UTC, datetime
from typing import Annotated, Literal

import pytest
from pydantic import Field, SecretStr, StrictInt

from starters.client.settings import apply_policy_changes
from tests.wdrip.models.files.samples import (
    AUDIT,
    CLUSTER,
    MANIFEST,
    access,
    audit,
    cluster,
    edited,
    in_kubernetes,
    manifests,
    refusal,
    source,
)
from tests.world.examples import ACCESS
from wdrip.models.base.parsing import Document, read_yaml
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.models.config.cluster import ClusterConfig

FILES = [(cluster, CLUSTER), (access, ACCESS), (audit, AUDIT), (manifests, MANIFEST)]
SAVED = {
    "BOM": lambda text: text.encode("utf-8-sig"),
    "CRLF": lambda text: text.replace("\n", "\r\n"),
    "CR": lambda text: text.replace("\n", "\r"),
    "UTF-16 LE": lambda text: ("\ufeff" + text.replace("\n", "\r\n")).encode("utf-16-le"),
    "UTF-16 BE": lambda text: ("\ufeff" + text).encode("utf-16-be"),
    "GBK": lambda text: text.encode("gbk"),
    "tab before a comment": lambda text: text.replace("\n", "\t# 注释\n"),
    "leading dashes": lambda text: f"---\n{text}",
    "trailing dashes": lambda text: f"{text}---\n# 完\n",
    "end marker": lambda text: f"{text}...\n",
    "no last newline": str.rstrip,
}


@pytest.mark.parametrize("save", SAVED.values(), ids=SAVED)
def test_form_in_which_a_file_is_saved_does_not_change_its_meaning(save):
    for read, text in FILES:
        assert read(save(f"# 测试环境：杭州\n{text}")) == read(text)


def test_chinese_value_is_read_from_gbk():
    assert manifests(edited(MANIFEST, "hello", "你好，世界").encode("gbk"))[0]["data"] == {
        "text": "你好，世界"
    }


def test_valid_utf_8_is_never_taken_for_gbk():
    """Most of these texts are valid GBK too."""
    words = [
        "生产",
        "联通",
        "é",
        "Müller",
        "°",
        "§",
        "µs",
        "“a”",
        "🙂",
        "，",
        "# ",
        "{",
        "a: ",
        "$((",
        "1",
        "\n",
    ]
    for seed in range(2000):
        chance = random.Random(seed)
        text = "".join(chance.choices(words, k=chance.randint(1, 12)))
        assert source(text.encode()).text == text, seed


@pytest.mark.parametrize("encoding", ["cp1252", "utf-16-le"])
def test_file_that_is_not_valid_in_a_known_encoding_is_rejected(encoding):
    content = edited(MANIFEST, "hello", "Préfixe élevé").encode(encoding)

    assert "save the whole file as UTF-8" in refusal(manifests, content)


def test_tabs_in_empty_lines_and_tight_brackets_are_accepted():
    assert cluster(edited(CLUSTER, "etcd:", "\t\n\t# etcd\netcd:")) == cluster()
    assert cluster(CLUSTER + "addons: {manifests:[a.yaml]}").addons.manifests == ["a.yaml"]


@pytest.mark.parametrize(
    "value", ["1.30", "030", "22:22", "off", "no", "0.00001", "0x10", "012345670", "1_0", "2026-01-01"]
)
def test_argument_is_the_text_as_typed(value):
    config = cluster(in_kubernetes(f"apiServer:\n  extraArgs:\n    emulated-version: {value}"))
    assert config.kubernetes.api_server.extra_args == {"emulated-version": value}


def test_boolean_flag_takes_the_words_of_yaml():
    flags = "{profiling: off, watch-cache: No, enable-aggregator-routing: on, audit-log-compress: yes}"
    arguments = cluster(in_kubernetes(f"apiServer:\n  extraArgs: {flags}")).kubernetes.api_server.extra_args
    assert list(arguments.values()) == ["false", "false", "true", "true"]


def test_numbers_are_decimal():
    config = cluster(
        edited(CLUSTER, "netMask: 25", "netMask: 024\nbackup: {keep: 010, intervalSeconds: 3_600}")
    )
    assert (config.network.net_mask, config.backup.keep, config.backup.interval_seconds) == (24, 10, 3600)
    assert "must be a whole number" in refusal(cluster, CLUSTER + "backup: {intervalSeconds: 10:00}")


def test_kubelet_fields_have_the_type_that_they_look_like():
    fields = "{maxPods: 0110, failSwapOn: no, factor: 0.90, a: 1e9, b: 1:30, c: '7', d: 2026-01-01}"
    assert list(cluster(in_kubernetes(f"kubelet: {fields}")).kubernetes.kubelet.values()) == [
        110, False, 0.9, "1e9", "1:30", "7", "2026-01-01",
    ]  # fmt: skip


def test_text_that_looks_like_something_else_stays_text():
    assert cluster(edited(CLUSTER, '"prod"', "no")).clusterid == "no"
    assert access(ACCESS.replace("devEnv", "007")).current_context == "007"


def test_new_keys_are_read_by_their_types():
    class Target(Document):
        kind: Literal["1.10"]
        secret: SecretStr
        retries: Annotated[StrictInt, Field(ge=0)] | None = None

    class Section(Document):
        targets: dict[str, list[Target]] = Field(alias="byName")

    found = read_yaml(Section, "byName:\n  on: [{kind: 1.10, secret: 0123, retries: 010}]\n  off:", "file")
    assert found.targets == {"on": [Target(kind="1.10", secret="0123", retries=10)], "off": []}
    message = refusal(lambda text: read_yaml(Section, text, "file"), "byName: {a: [{kind: 1.10, secrt: x}]}")
    assert message.startswith("byName.a[0].secrt: is unknown; did you mean `secret`?")


def test_section_whose_lines_are_commented_out_is_empty():
    config = cluster(edited(CLUSTER, "  - 192.168.0.1", "#  - 192.168.0.1\naddons:\nbackup:\n#  keep: 9"))
    assert config == cluster().model_copy(update={"sans": []})
    assert access(ACCESS + "temporal:\n  tls:\n").temporal.tls is None
    assert refusal(cluster, CLUSTER + "backup:\n  keep:\n").startswith("backup.keep: has no value")


@pytest.mark.parametrize("size", ["40", '"40"', "40Gi", "40G", "40GiB", "40 GB", "40g", "040"])
def test_disk_size_has_several_spellings(size):
    assert cluster(edited(CLUSTER, "40G", size)).iaas.disk.size == "40G"


@pytest.mark.parametrize(
    "time", ["2026-12-21T08:00:00Z", "2026-12-21 16:00:00 +8", "'2026-12-21T16:00+08:00'", "1797840000"]
)
def test_time_has_several_spellings(time):
    assert cluster(f"{CLUSTER}certificatesAfter: {time}").certificates_after == datetime(
        2026, 12, 21, 8, tzinfo=UTC
    )


def test_bytes_and_sets_are_read_as_python_writes_them():
    config = cluster(edited(CLUSTER, "- 192.168.0.1", "!!set {!!binary YXBp: null}"))
    assert config.sans == ["api"]


def test_keys_take_the_durations_times_and_schedules_that_flags_take():
    config = cluster(
        CLUSTER + "backup: {cron: 0 2 * * SAT, drillEverySeconds: 1h30m}\n"
        "quorumLoss: {actAfterSeconds: 10m}\ncertificatesAfter: 2026-12-21+08:00"
    )
    assert (config.backup.cron, config.backup.drill_every_seconds) == ("0 2 * * 6", 5400)
    assert config.quorum_loss.act_after_seconds == 600
    assert config.certificates_after == datetime(2026, 12, 20, 16, tzinfo=UTC)
    text = (
        ACCESS + "      credentials: {assumeRole: {roleArn: 'acs:ram::1:role/a', sessionSeconds: 2h}}\n"
        "notifications: {heartbeat: {url: 'https://a.example', everySeconds: 2m}}"
    )
    assert access(text).providers[0].provider.value.credentials.assume_role.session_seconds == 7200
    assert access(text).notifications.heartbeat.every_seconds == 120
    assert "is too large; write 3600 or less" in refusal(access, edited(text, "2m", "2h"))


def test_name_in_sans_may_be_a_wildcard():
    assert cluster(edited(CLUSTER, "192.168.0.1", '"*.k8s.example.com"')).sans == ["*.k8s.example.com"]
    assert "is not a DNS name" in refusal(cluster, edited(CLUSTER, "192.168.0.1", "k8s.*.example.com"))


def test_anchors_and_merge_keys_are_expanded():
    lines = "apiServer: {extraArgs: &all {v: 02, profiling: no}}\nscheduler: {extraArgs: {v: 4, <<: *all}}"
    kubernetes = cluster(in_kubernetes(lines)).kubernetes
    assert kubernetes.api_server.extra_args == {"v": "02", "profiling": "false"}
    assert kubernetes.scheduler.extra_args == {"v": "4", "profiling": "false"}


def test_chinese_punctuation_is_accepted_in_chinese_text_and_in_quotes():
    for name in ("生产（杭州）", '"a，b"'):
        assert access(ACCESS.replace("devEnv", name)).current_context == name.strip('"')


def test_stored_cluster_loads_with_what_a_file_may_no_longer_have():
    stored = cluster().model_dump(mode="json") | {"sans": ["192.168.0.256"]}
    stored["iaas"]["disk"]["size"] = "40GB"
    stored["kubernetes"]["apiServer"]["extraArgs"] = {"audit-log-path": "${LOG}，"}
    assert ClusterConfig.model_validate_json(json.dumps(stored)).model_dump(mode="json") == stored


@pytest.mark.parametrize(
    ("written", "value"),
    [
        ("0644", 420), ("0o17", 15), ("0x1F", 31), ("1_000", 1000), ("089", 89), ("1e3", 1000), ("1.30", 1.3),
        ("y", True), ("No", False), ("~", None), ("22:22", "22:22"), ("2026-01-01", "2026-01-01"), ("=", "="),
        ("!!str 1", "1"), ("!!binary aGk=", "hi"), ("${KEPT}", "${KEPT}"),
        ("{on: 1, 010: 2}", {"true": 1, "8": 2}),
        ("{a: 1, a: 2}", {"a": 2}), ("{a: 1, <<: {a: 2, b: 2}, b: 3}", {"a": 2, "b": 3}),
    ],
)  # fmt: skip
def test_manifest_has_the_values_that_kubectl_reads(written, value):
    found = manifests(edited(MANIFEST, "hello", written))[0]["data"]["text"]
    assert (found, type(found)) == (value, type(value))


def test_manifests_may_be_json_objects_with_tabs_and_surrogate_pairs():
    objects = [manifests(MANIFEST)[0] | {"data": {"text": text}} for text in ("🙂/", '} {"\\ud83d\\ude42')]
    assert manifests("\n".join(json.dumps(item, indent="\t") for item in objects)) == objects


def test_items_of_a_typed_list_get_its_type():
    found = manifests("apiVersion: apps/v1\nkind: DaemonSetList\nitems:\n- metadata: {name: agent}\n")
    assert found == [{"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "agent"}}]


def test_concatenated_manifests_may_each_have_a_bom():
    assert manifests(f"\ufeff{MANIFEST}---\n\ufeff{MANIFEST}\ufeff---\n{MANIFEST}") == manifests(MANIFEST) * 3


def set_policy(assignment):
    return apply_policy_changes(BackupPolicy(keep=30), [assignment])


def test_set_reads_a_value_like_a_file():
    assert set_policy("keep=010").keep == 10
    assert set_policy("keep=null").keep == BackupPolicy().keep
    assert set_policy("cron=*/5 * * * *").cron == "*/5 * * * *"
    assert set_policy("copyTo.bucket=20260101").copy_to.bucket == "20260101"
    assert set_policy("tiers={daily: 07}").tiers.daily == 7
    assert set_policy("encrypt=off").encrypt is False


@pytest.mark.parametrize(
    ("assignment", "message"),
    [
        ("keep=", "keep: has no value; write one, or `--set keep=null`"),
        ("keep= ", "keep: has no value"),
        ("tiers=", "tiers: has no value"),
        ("keep=#8", "keep: must be a whole number"),
        ("kep=null", "kep: is unknown"),
        ("keep=８", "keep: has a full-width character"),
        ("keep＝8", "--set: `keep＝8` is not KEY=VALUE: it has a full-width character"),
        ("keep=${KEEP}", "keep: has the unexpanded variable ${KEEP}"),
    ],
)
def test_set_does_not_fall_back_to_the_default(assignment, message):
    assert refusal(set_policy, assignment).startswith(message)
