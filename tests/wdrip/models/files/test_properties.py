"""Seeded searches: configurations survive writing and reading, and no bytes crash the reader."""

import json
import random
from contextlib import suppress

import pytest
import yaml

from starters.client.settings import apply_policy_changes
from starters.view.config import format_config
from tests.wdrip.models.files.samples import (
    AUDIT,
    CLUSTER,
    MANIFEST,
    access,
    audit,
    cluster,
    in_kubernetes,
    manifests,
    source,
)
from tests.world.examples import ACCESS
from wdrip.errors import InvalidInput
from wdrip.models.base.files.editing import rewrite, to_json, to_yaml
from wdrip.models.base.files.kubectl import read_as_kubectl
from wdrip.models.base.files.tree import parse_document
from wdrip.models.base.parsing import read_document
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.manifests import Manifest, pack_manifests
from wdrip.models.config.usual_spellings import with_usual_spellings

TEXTS = (
    *(
        "1.30",
        "010",
        "089",
        "0x1F",
        "0o7",
        "22:22",
        "1e3",
        "1e-05",
        "off",
        "y",
        "null",
        "~",
        "2026-01-01",
        "=",
        "<<",
    ),
    *(
        "",
        " ",
        "a: b",
        "a #b",
        "*",
        "&a",
        "!a",
        "- a",
        "[",
        "'",
        '"',
        "\\",
        "\n",
        "a\n",
        "\t",
        "---",
        ".inf",
        "1_0",
    ),
    *(
        "中文",
        "，",
        "“a”",
        "\u3000",
        "🙂",
        "\x1b",
        "\x85",
        "\u2028",
        "\u202e",
        "\ufeff",
        "}{",
        "\\ud83d\\ude42",
    ),
)
NOISE = (
    *(
        text.encode()
        for text in (*TEXTS, "：", "${A}", "*a", "? ", "|", ">", "{", "}", "]", ",", "%", "<<: ", "\r")
    ),
    *(
        b"!!binary ",
        b"!!int ",
        b"!!set ",
        b'"\\ud800"',
        b'"\\U99999999"',
        b"9" * 5000,
        b"0000-00-00",
        b"{a:}",
        b"\0",
        b"\xff",
        b"\xb2\xe2",
    ),
)
ENCODINGS = ("utf-8", "utf-8-sig", "utf-16", "utf-32")


def text(chance):
    return "".join(chance.choices(TEXTS, k=chance.choice((1, 1, 2, 3))))


def value(chance, depth=2):
    kind = chance.randrange(7 if depth else 5)
    if kind == 5:
        return [value(chance, depth - 1) for _ in range(chance.randrange(3))]
    if kind == 6:
        return {text(chance): value(chance, depth - 1) for _ in range(chance.randrange(3))}
    return (
        text(chance),
        chance.randint(-9, 999),
        chance.choice((0.5, 1e-05, 1.5e30)),
        chance.random() < 0.5,
        None,
    )[kind]


def configuration(chance):
    document = yaml.safe_load(CLUSTER)
    optional = {
        "sans": chance.sample(["10.0.0.1", "*.example.com", "no", "1e3", "fd00::1"], 2),
        "backup": {
            "keep": chance.randint(1, 99),
            "cron": chance.choice([None, "*/10 * * * *"]),
            "encrypt": False,
        },
        "certificatesAfter": f"2026-12-21T08:00:00.5+0{chance.randrange(9)}:00",
        "addons": {"manifests": [text(chance)], "metricsServer": True},
        "maintenanceWindows": [{"schedule": "0 2 * * 6", "timeZone": "Asia/Shanghai"}],
        "clusterid": chance.choice(["no", "null", "e3"]),
    }
    kubernetes = {
        "apiServer": {
            "extraArgs": {name: text(chance) for name in chance.sample(["v", "y", "on", "profiling"], 3)}
        },
        "kubelet": {text(chance): value(chance) for _ in range(3)},
        "oidc": {
            "issuerUrl": "https://login.example",
            "clientId": f"a{text(chance)}",
            "groupsPrefix": text(chance),
        },
        "auditPolicy": yaml.safe_load(AUDIT) | {"rules": [{"level": "None", "users": [text(chance)]}]},
        "encryptSecrets": True,
    }
    for section, keys in ((document, optional), (document["kubernetes"], kubernetes)):
        section.update({key: item for key, item in keys.items() if chance.random() < 0.7})
    return read_document(ClusterConfig, document)


def shuffled(data, chance):
    if isinstance(data, dict):
        return {key: shuffled(data[key], chance) for key in chance.sample(list(data), len(data))}
    return data


def test_any_configuration_survives_writing_and_reading_in_each_form():
    for seed in range(30):
        chance = random.Random(seed)
        config = configuration(chance)
        printed, as_json = format_config(config), format_config(config, "json")
        other_order = shuffled(json.loads(as_json), chance)
        for form in (printed + "\n", as_json, to_yaml(other_order), json.dumps(other_order, indent="\t")):
            found = cluster(
                form.replace("\n", chance.choice(("\n", "\r\n"))).encode(chance.choice(ENCODINGS))
            )
            assert found == config, seed
            assert format_config(found) == printed, seed
        usual = with_usual_spellings(config)
        assert with_usual_spellings(cluster(format_config(usual))) == usual, seed


def damage(content, chance):
    for _ in range(chance.randint(1, 4)):
        start = chance.choice(
            [chance.randrange(len(content) + 1), content.find(b" ", chance.randrange(len(content) + 1)) + 1]
        )
        end = chance.choice([start, start + 1, max(content.find(b"\n", start), start)])
        content = content[:start] + chance.choice(NOISE) + content[end:]
    return content


def print_cluster(content):
    format_config(with_usual_spellings(cluster(content))).encode()


def pack(content):
    pack_manifests([Manifest(file="a", content=item) for item in manifests(content)])


def set_policy(content):
    apply_policy_changes(BackupPolicy(), [content.decode(errors="surrogateescape")])


FULL = (
    in_kubernetes("kubelet: &a {maxPods: 9}\nscheduler: {extraArgs: {v: 2}}")
    + "certificatesAfter: 2026-12-21T08:00:00Z\nbackup:\n  cron: 0 3 * * *\n"
)
READERS = {
    "cluster": (print_cluster, FULL),
    "access": (access, ACCESS),
    "audit": (audit, AUDIT),
    "manifests": (pack, f"{MANIFEST}---\n{MANIFEST}"),
    "json": (pack, json.dumps(yaml.safe_load(MANIFEST)) * 2),
    "set": (set_policy, "tiers={daily: 7}"),
}


@pytest.mark.parametrize(("read", "sample"), READERS.values(), ids=READERS)
def test_any_bytes_end_in_a_result_or_in_invalid_input(read, sample):
    for seed in range(400):
        chance = random.Random(seed)
        content = damage(sample.encode(), chance) if seed % 10 else chance.randbytes(chance.randrange(12))
        with suppress(InvalidInput):
            read(content)


def changed(data, chance):
    if isinstance(data, dict) and chance.random() < 0.9:
        kept = {key: changed(item, chance) for key, item in data.items() if chance.random() < 0.8}
        return kept | ({"new": value(chance)} if chance.random() < 0.3 or not kept else {})
    if isinstance(data, list) and chance.random() < 0.9:
        return [changed(item, chance) for item in data if chance.random() < 0.7] + [
            value(chance)
        ] * chance.randrange(2)
    return data if chance.random() < 0.7 else value(chance)


def test_any_change_is_written_and_every_comment_line_stays():
    data = yaml.safe_load(ACCESS) | {"empty": [], "nothing": None, "lists": [[1, 2], {"name": "a"}]}
    forms = (to_yaml(data), to_json(data, indent=2), yaml.safe_dump(data, default_flow_style=None, indent=4))
    for seed in range(150):
        chance = random.Random(seed)
        lines = chance.choice(forms).splitlines()
        commented = "".join(f"# {number}.\n{line}  # end\n" for number, line in enumerate(lines))
        wanted = {key: changed(item, chance) for key, item in data.items()}
        written = rewrite(source(commented), wanted, read_as_kubectl).decode()
        assert read_as_kubectl(parse_document(source(written))) == wanted, seed
        assert [number for number in range(len(lines)) if f"# {number}.\n" not in written] == [], seed
