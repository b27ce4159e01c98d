"""A script or a file's content that YAML changes is rejected, with the way to write it."""

from textwrap import indent

import pytest
import yaml

from tests.wdrip.models.files.samples import CLUSTER, cluster, mistakes_of, refusal
from wdrip.models.config.cluster import ClusterConfig


def with_entry(key, text):
    return f"# 集群\n{CLUSTER}nodeSetup:\n  all:\n    {key}:\n    - {indent(text, ' ' * 6).lstrip()}\n"


def command(text):
    return with_entry("postKubeadmCommands", text)


def file(text, path="/etc/agent"):
    return with_entry("files", f"path: {path}\n{text}")


@pytest.mark.parametrize(
    ("written", "read", "cause"),
    [
        ("touch Zq9x\nsync", "touch Zq9x sync", "below `|`"),
        ("ls Zq9x \\\n-l", "ls Zq9x \\ -l", "below `|`"),
        ("'touch Zq9x\nsync'", "touch Zq9x sync", "below `|`"),
        (">\n#!/bin/sh\ntouch Zq9x", "#!/bin/sh touch Zq9x\n", "`|` in place of `>`"),
        (">\ntouch Zq9x\nsync", "touch Zq9x sync\n", "`|` in place of `>`"),
        (">-\nls Zq9x \\\n-l", "ls Zq9x \\ -l", "`|` in place of `>`"),
        (">-\nls Zq9x # a\n&& sync", "ls Zq9x # a && sync", "`|` in place of `>`"),
        ("! test -e Zq9x", "test -e Zq9x", "`!`, which YAML removes; put the value in quotes"),
        ('echo "Zq9x # b" > c', 'echo "Zq9x', "is cut off at ` #`"),
        ("echo ‘Zq9x’", "echo ‘Zq9x’", "curly quote"),
        ("|\ncat Zq9x ｜ grep 错误", "cat Zq9x ｜ grep 错误\n", "type `|`"),
        ("echo '{{ v1.Zq9x }}'", "echo '{{ v1.Zq9x }}'", "cloud-init"),
    ],
)
def test_misread_command_is_rejected(written, read, cause):
    (error,) = mistakes_of(ClusterConfig, command(written))
    assert error.startswith("nodeSetup.all.postKubeadmCommands[0]: ")
    assert cause in error and "Zq9x" not in error
    if not written.startswith("!"):
        meant = cluster(command(f"!!str {written}"))
        assert meant.node_setup.all.post_kubeadm_commands[0].get_secret_value() == read


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (file("content:\n  Zq9x=1\n  b=2"), "below `|`"),
        (file("content: #!/bin/sh\n  exec Zq9x"), "loses its `#!` line"),
        (file("content:\n  #!/bin/sh\n  exec Zq9x"), "loses its `#!` line"),
        (file("content: >\n  Zq9x=1\n  b=2"), "`|` in place of `>`"),
        (file("content: Zq9x #fff"), "is cut off at ` #`"),
        (file("content: “Zq9x”"), "curly quote"),
        (file("content: |\n  {{ds.meta_data.Zq9x}}"), "cloud-init"),
        (file("content: a", "/etc/Zq9x。conf"), "path: has an ideographic full stop"),
        (file("content: a", "/etc/Zq9x；"), "path: ends with punctuation"),
        (file("content: a", "/home/${Zq9x}/a"), "path: has an unexpanded variable"),
    ],
    ids=lambda text: text[-30:],
)
def test_misread_file_is_rejected(text, cause):
    (error,) = mistakes_of(ClusterConfig, text)
    assert cause in error and "Zq9x" not in error


LONG = "yum install --assumeyes " + " ".join(f"package-{number}" for number in range(20))


@pytest.mark.parametrize("dumper", [yaml.SafeDumper, yaml.CSafeDumper])
@pytest.mark.parametrize(
    "options", [{}, {"indent": 4, "allow_unicode": True, "explicit_start": True}, {"line_break": "\r\n"}]
)
def test_long_values_that_a_yaml_library_has_wrapped_are_read_as_they_were(dumper, options):
    commands = [LONG, f"echo 'a: b'; {LONG}", f"{LONG}\nsync\n", f"echo 完成; {LONG}", f"echo a\tb; {LONG}"]
    setup = {"postKubeadmCommands": commands, "files": [{"path": "/etc/agent", "content": LONG}]}
    text = yaml.dump(yaml.safe_load(CLUSTER) | {"nodeSetup": {"all": setup}}, Dumper=dumper, **options)
    assert LONG not in text
    read = cluster(text).node_setup.all
    assert [one.get_secret_value() for one in read.post_kubeadm_commands] == commands
    assert read.files[0].content.get_secret_value() == LONG


def test_line_that_a_person_adds_to_a_generated_file_is_still_rejected():
    text = yaml.safe_dump(yaml.safe_load(command("touch a"))).replace("touch a", "touch a\n      sync")
    (error,) = mistakes_of(ClusterConfig, text)
    assert "YAML joins" in error


def test_ordinary_scripts_and_files_are_accepted():
    for text in (
        command("echo ${HOME} 'a' #it's a comment"),
        command("'! test -e a'"),
        command("curl a\n-o b &&\ncat b"),
        file("content: a", "/etc/agent #settings"),
        file("content: don't edit # a comment"),
        command(">\ncurl a\n-o b &&\ncat b\n| wc"),
        command(">\nif true; then\n  sync\nfi\n\nsync"),
        command(">-\necho 'a #b'\nc"),
        command(">-\nyum install\nagent"),
        command('"echo a\\nyum install\nagent"'),
        command("|\n! test -e a # “b”\necho 完成，继续 '｜'\ncat <<E\n“a”\nE"),
        command("crictl inspect --template '{{ .status.id }}' a"),
        file("content:\n  one line # a comment"),
        file("content: &text |\n  “a”\n  {{ name }}"),
        file("content:\n  YWJj\n  ZGVm\nencoding: base64"),
    ):
        assert mistakes_of(ClusterConfig, text) == []


@pytest.mark.parametrize(
    "written",
    [
        "[ -e Zq9x ] && sync",
        "[[ -e ${Zq9x} ]]",
        "{ echo Zq9x; } > a",
        '"/opt/Zq9x" start',
        "> /var/Zq9x",
        ": > /var/Zq9x",
    ],
)
def test_command_that_begins_with_yaml_syntax_is_said_to_need_quotes(written):
    message = refusal(cluster, command(written))
    assert "in quotes, or below `|`" in message and "Zq9x" not in message


@pytest.mark.parametrize(
    ("written", "stored"),
    [("02750", "2750"), ("'01777'", "1777"), ("0o600", "0600"), ("0o4755", "4755"), ("600", "600")],
)
def test_file_mode_is_stored_with_at_most_four_digits(written, stored):
    assert cluster(file(f"content: a\npermissions: {written}")).node_setup.all.files[0].permissions == stored


def test_missing_content_is_shown_as_it_is_written():
    assert "content: is missing; add it as `content: …`" in refusal(cluster, file("owner: root"))
