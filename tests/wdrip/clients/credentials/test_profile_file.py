"""The Alibaba Cloud CLI's file after a user has edited it."""

import json
import re
from pathlib import Path

import pytest

from tests.advice.follow import find_arguments
from tests.wdrip.models.files.samples import load_access
from tests.world.examples import ACCESS
from wdrip.clients.credentials.sources import Source
from wdrip.clients.errors import CredentialsError

PROFILE = {"name": "ops", "mode": "AK", "access_key_id": "LTAIfirst", "access_key_secret": "Zq9x"}


def profiles(*changes):
    return json.dumps({"profiles": [PROFILE | change for change in changes]}, indent=1, ensure_ascii=False)


def load(home, content):
    (home / "cli.json").write_bytes(content if isinstance(content, bytes) else content.encode())
    text = re.sub(r" *accessKey.*\n", "", ACCESS)
    return load_access(home, text + "      credentials: {profile: ops, profileFile: ~/cli.json}\n")


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (profiles({"access_key_id": "LTAI\u3000"}), r"access_key_id .* full-width space \(U\+3000\)"),
        (profiles({"access_key_secret": "Zq9x\r"}), r"access_key_secret .* carriage return \(U\+000D\)"),
        (profiles({"mode": "StsToken", "sts_token": "Zq9x\n"}), "sts_token .* line break"),
        (profiles({"mode": ""}), "not configured yet.*aliyun configure --profile ops"),
        (profiles({}, {"name": "测试"}).encode("gbk"), "line 10 .* GBK; save the file as UTF-8"),
        (profiles({}).replace('Zq9x"', 'Zq9x",'), "line 7 has a comma after the last entry"),
        (profiles({}).replace('Zq9x"', 'Zq9x" // new'), "line 7 has a comment"),
        (profiles({}).replace('"AK",', '"AK"，'), "line 5 has a full-width comma"),
        (profiles({}).replace('"Zq9x"', "'Zq9x'"), "line 7 has a single quote"),
        (profiles({}).replace("Zq9x", r"a\Zq9x"), "line 7 has a single backslash"),
        ('{"profiles": null}', "no profile ops .*aliyun configure"),
        (f"```json\n{profiles({})}\n```", "line 1 has the code fence"),
        (profiles({"name": "ops "}), "it has: 'ops '"),
        ("", "no profile ops .*aliyun configure"),
    ],
    ids=lambda _: "",
)
def test_error_names_the_cause_but_no_secret(tmp_path, content, cause):
    with pytest.raises(CredentialsError, match=cause) as refused:
        Source.of(load(tmp_path, content).provider()).fetch()
    assert "Zq9x" not in str(refused.value)


def test_two_different_profiles_of_one_name_are_rejected_also_as_a_source(tmp_path):
    chained = {"mode": "ChainableRamRoleArn", "source_profile": "base", "ram_role_arn": "acs:ram::1:role/a"}
    for name, content in (
        ("ops", profiles({}, {"access_key_id": "LTAIlast"})),
        ("base", profiles(chained, {"name": "base"}, {"name": "base", "access_key_id": "LTAIlast"})),
    ):
        with pytest.raises(CredentialsError, match=f"2 different profiles named {name}; remove or rename"):
            Source.of(load(tmp_path, content).provider()).fetch()


def test_mistakes_in_what_is_not_used_do_not_matter(tmp_path):
    config = load(tmp_path, profiles({"sts_token": "old\r"}, {"name": "b"}, {"name": "b", "mode": ""}))
    assert (Source.of(config.provider()).fetch().access_key_id, config.warnings()) == ("LTAIfirst", [])


def run_aliyun(home, arguments):
    """Do to its file what the CLI does for these arguments, if the user enters the access key `LTAInew`."""
    assert arguments[0] == "configure"
    options = dict(zip(arguments[1::2], arguments[2::2], strict=True))
    name, path = options.pop("--profile"), Path(options.pop("--config-path", home / ".aliyun/config.json"))
    assert not options
    # Like the CLI, fail for a file that exists and is not JSON.
    entries = json.loads(path.read_text(encoding="utf-8"))["profiles"] if path.exists() else []
    others = [entry for entry in entries if entry["name"] != name]
    entered = PROFILE | {"name": name, "access_key_id": "LTAInew"}
    path.write_text(json.dumps({"current": name, "profiles": [*others, entered]}), encoding="utf-8")


@pytest.mark.parametrize("file", [".aliyun/config.json", "my profiles.json"])
@pytest.mark.parametrize(
    "content",
    [
        None,
        "",
        profiles({"name": "dev"}),
        profiles({"mode": ""}),
        profiles({"access_key_id": "LTAI\u3000"}),
        profiles({"access_key_id": ""}),
    ],
    ids=["no file", "empty file", "no profile", "no mode", "mistyped key", "no key"],
)
def test_a_profile_is_configured_as_advised(tmp_path, monkeypatch, file, content):
    monkeypatch.setenv("HOME", str(tmp_path))
    default, path = tmp_path / ".aliyun/config.json", tmp_path / file
    default.parent.mkdir()
    default.write_text(profiles({}), encoding="utf-8")
    path.unlink(missing_ok=True)
    if content is not None:
        path.write_text(content, encoding="utf-8")
    text = (
        re.sub(r" *accessKey.*\n", "", ACCESS)
        + f"      credentials: {{profile: ops, profileFile: ~/{file}}}\n"
    )
    source = Source.of(load_access(tmp_path, text).provider())
    with pytest.raises(CredentialsError) as refused:
        source.fetch()
    if "delete the file" in str(refused.value):
        assert content == ""
        path.unlink()
    run_aliyun(tmp_path, find_arguments(str(refused.value), "aliyun configure"))
    assert source.fetch().access_key_id == "LTAInew"
    assert path == default or default.read_text(encoding="utf-8") == profiles({})
