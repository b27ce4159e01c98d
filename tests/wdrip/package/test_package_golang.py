"""What is asked of Go, by a stand-in for the `go` command."""

import json
import subprocess
from pathlib import Path

import pytest

from wdrip.errors import InvalidInput, PermanentError
from wdrip.package import from_modules
from wdrip.package.golang import GO, Go, Progress, Project
from wdrip.package.licences import read_licences
from wdrip.package.store import cached
from wdrip.package.versions import COMPANIONS, companions

# Writes down how it was called; answers as the real one does.
FAKE = r"""#!/bin/bash
here=$(dirname "$(dirname "$0")")
echo "$*" >>"$here/calls"
echo "$GOTOOLCHAIN $CGO_ENABLED $GOCACHE $GOSUMDB" >>"$here/environment"
case "$1 $2" in
"env GOSUMDB") echo "${GOSUMDB:-on}" ;;
"list -m") echo "k8s.io/kubernetes v1.36.3 v1.37.0-rc.1 v1.37.0 v1.37.3" ;;
"mod download") echo "{\"GoMod\": \"$here/their.mod\"}" ;;
"mod edit") cat "$here/their.json" ;;
"get "*) cp go.mod "$here/go.mod" ;;
"list -deps")
    [[ $* == *ImportPath* ]] && printf 'fmt\nexample.test/lib\nk8s.io/kubernetes/cmd/kubeadm\n' || {
        echo; echo "example.test/lib v1.2.3 $here/lib"; echo "example.test/lib v1.2.3 $here/lib"
    } ;;
"build -v")
    [[ -e $here/broken ]] && { printf 'fmt\n# example.test/lib\nlib.go:3:1: undefined: x\n' >&2; exit 1; }
    while [[ $1 != -o ]]; do shift; done
    printf 'fmt\nexample.test/lib\n' >&2
    cp "$here/program" "$2/kubeadm" ;;
esac
"""

THEIRS = {
    "Go": "1.26.0",
    "Godebug": [{"Key": "default", "Value": "go1.26"}],
    "Exclude": [{"Path": "example.test/bad", "Version": "v1.0.0"}],
    "Replace": [
        {"Old": {"Path": "k8s.io/api"}, "New": {"Path": "./staging/src/k8s.io/api"}},
        {"Old": {"Path": "a.test/x", "Version": "v1.0.0"}, "New": {"Path": "b.test/x", "Version": "v1.0.1"}},
    ],
}


class FakeGo(Go):
    def __init__(self, cache: Path, said: list[str]) -> None:
        super().__init__(cache, said.append)
        self.home = cache / "fake"
        (self.home / "bin").mkdir(parents=True)
        command = self.home / "bin/go"
        command.write_text(FAKE)
        command.chmod(0o755)
        (self.home / "their.json").write_text(json.dumps(THEIRS))
        (self.home / "lib").mkdir()
        (self.home / "lib/LICENSE").write_text("Apache License Version 2.0")
        theirs = self.home / "src/cmd/vendor/golang.org/x/mod"
        theirs.mkdir(parents=True)
        (theirs / "LICENSE").write_text("Redistribution and use in source and binary forms")
        (theirs / "PATENTS").write_text("Additional IP Rights Grant")

    @property
    def root(self) -> Path:
        return self.home

    def program_says(self, text: str, *flags: str) -> None:
        source = self.home / "main.c"
        source.write_text(f'#include <stdio.h>\nint main(void) {{ puts("{text}"); return 0; }}\n')
        subprocess.run(["gcc", *flags, "-o", self.home / "program", source], check=True)

    def lines(self, name: str) -> list[str]:
        return (self.home / name).read_text().splitlines()


@pytest.fixture
def said() -> list[str]:
    return []


@pytest.fixture
def go(tmp_path: Path, said: list[str]) -> FakeGo:
    made = FakeGo(tmp_path, said)
    made.program_says("v1.37.3", "-static")
    return made


@pytest.fixture
def kubeadm() -> Project:
    return Project(
        name="kubernetes",
        module="k8s.io/kubernetes",
        version="1.37.3",
        programs={"kubeadm": "k8s.io/kubernetes/cmd/kubeadm"},
        version_arguments={"kubeadm": ("version",)},
        variables={"x.version": "v1.37.3"},
        staging=True,
    )


def build(go: Go, project: Project, tmp_path: Path, said: list[str]) -> Path:
    return cached(tmp_path / "built", lambda target: go.build(project, target), said.append)


def test_kubernetes_is_built_by_a_module_of_ours_as_its_own_go_mod_says(
    go: FakeGo, kubeadm: Project, tmp_path: Path, said: list[str]
) -> None:
    build(go, kubeadm, tmp_path, said)
    assert go.lines("go.mod")[2:] == [
        "go 1.26.0",
        "godebug default=go1.26",
        "require k8s.io/kubernetes v1.37.3",
        "exclude example.test/bad v1.0.0",
        "replace k8s.io/api => k8s.io/api v0.37.3",
        "replace a.test/x v1.0.0 => b.test/x v1.0.1",
    ]
    assert "get k8s.io/kubernetes/cmd/kubeadm@v1.37.3" in go.lines("calls")


def test_directories_of_a_project_that_publishes_its_modules_by_their_own_version_are_left_out(
    go: FakeGo, kubeadm: Project, tmp_path: Path, said: list[str]
) -> None:
    project = Project(**{**vars(kubeadm), "staging": False})
    build(go, project, tmp_path, said)
    assert not any("k8s.io/api" in line for line in go.lines("go.mod"))


def test_build_is_stripped_without_paths_of_this_host_and_by_this_go_alone(
    go: FakeGo, kubeadm: Project, tmp_path: Path, said: list[str]
) -> None:
    build(go, kubeadm, tmp_path, said)
    (command,) = [line for line in go.lines("calls") if line.startswith("build")]
    assert "-trimpath -ldflags=-s -w -X=x.version=v1.37.3 " in command
    assert set(go.lines("environment")) == {f"local 0 {tmp_path}/go/compiled "}


def test_cgo_and_the_hosts_linker_are_for_the_binary_that_needs_them(
    go: FakeGo, kubeadm: Project, tmp_path: Path, said: list[str]
) -> None:
    build(go, Project(**{**vars(kubeadm), "external_linker": True, "tags": ("seccomp",)}), tmp_path, said)
    (command,) = [line for line in go.lines("calls") if line.startswith("build")]
    assert "-tags=seccomp" in command
    assert "-linkmode=external -extldflags=-static" in command
    assert f"local 1 {tmp_path}/go/compiled " in go.lines("environment")


def test_dependencies_of_a_binary_are_listed_once_with_their_licences(
    go: FakeGo, kubeadm: Project, tmp_path: Path, said: list[str]
) -> None:
    entries, texts = read_licences(build(go, kubeadm, tmp_path, said))
    assert [(entry.what, entry.version, entry.licence) for entry in entries] == [
        ("Go's standard library", GO, "BSD-2-Clause"),
        ("example.test/lib", "v1.2.3", "Apache-2.0"),
    ]
    assert [path.read_text() for path in texts.values()] == [
        "Redistribution and use in source and binary forms",
        "Additional IP Rights Grant",
        "Apache License Version 2.0",
    ]


def test_failed_build_reports_the_compiler_output_and_leaves_nothing(
    go: FakeGo, kubeadm: Project, tmp_path: Path, said: list[str]
) -> None:
    (go.home / "broken").touch()
    with pytest.raises(PermanentError, match=r"kubernetes 1\.37\.3 .* 1:\n# example.+\n.+undefined: x"):
        build(go, kubeadm, tmp_path, said)
    assert not (tmp_path / "built").exists()


def test_binary_with_the_wrong_version_is_rejected(
    go: FakeGo, kubeadm: Project, tmp_path: Path, said: list[str]
) -> None:
    go.program_says("v1.37.31", "-static")
    with pytest.raises(PermanentError, match=r"kubeadm .* 1\.37\.3: v1\.37\.31"):
        build(go, kubeadm, tmp_path, said)


def test_dynamically_linked_binary_is_rejected(
    go: FakeGo, kubeadm: Project, tmp_path: Path, said: list[str]
) -> None:
    go.program_says("v1.37.3")
    with pytest.raises(PermanentError, match="kubeadm is dynamically linked"):
        build(go, kubeadm, tmp_path, said)


@pytest.mark.parametrize(
    ("version", "there"), [("1.37.1", "there are 1.37.0, 1.37.3"), ("1.35.0", "there is none of 1.35")]
)
def test_version_that_is_not_published_is_rejected_with_those_that_are(
    go: FakeGo, version: str, there: str
) -> None:
    go.require_published("k8s.io/kubernetes", "1.37.3")
    with pytest.raises(
        InvalidInput, match=rf"^--kubernetes: k8s\.io/kubernetes {version} is not available .*; {there};"
    ):
        go.require_published("k8s.io/kubernetes", version)


def test_settings_that_disable_the_checksum_database_are_reported(
    go: FakeGo, said: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    go.require_published("k8s.io/kubernetes", "1.37.3")
    assert said == []
    monkeypatch.setenv("GOSUMDB", "off")
    go.require_published("k8s.io/kubernetes", "1.37.3")
    (note,) = said
    assert "checksum database" in note


def test_progress_counts_compiled_packages(monkeypatch: pytest.MonkeyPatch, said: list[str]) -> None:
    clock = [100.0]
    monkeypatch.setattr("wdrip.package.golang.time.monotonic", lambda: clock[0])
    progress = Progress("kubernetes 1.37.3", 2873, said.append)
    for package in ("go: downloading x v1", "internal/abi", "k8s.io/api/core/v1", "gopkg.in/yaml.v3"):
        clock[0] += 10
        progress.read_line(package)
    progress.read_line("# k8s.io/api: too bad")
    assert said == ["kubernetes 1.37.3: 1 of at most 2873 packages compiled, 0.3 minutes",
                    "kubernetes 1.37.3: 3 of at most 2873 packages compiled, 0.7 minutes"]  # fmt: skip
    assert list(progress.last) == ["# k8s.io/api: too bad"]


@pytest.mark.parametrize("minor", from_modules.MINORS)
def test_everything_that_a_package_needs_is_built_in_the_versions_of_the_table(minor: str) -> None:
    table = companions(f"{minor}.2")
    built = {project.name: project for project in from_modules.projects(f"{minor}.2", table)}
    assert {name: item.version for name, item in built.items()} == {
        "runc": table.runc,
        "cni-plugins": table.cni,
        "etcd": table.etcd,
        "containerd": table.containerd,
        "crictl": table.crictl,
        "coredns": table.coredns,
        "kubernetes": f"{minor}.2",
    }
    programs = [program for item in built.values() for program in item.programs]
    assert len(programs) == len(set(programs))
    assert all(set(item.version_arguments) == set(item.programs) for item in built.values())


def test_modules_source_has_every_minor_except_1_20() -> None:
    assert {*from_modules.MINORS, "1.20"} == set(COMPANIONS)


def test_kubernetes_version_is_stamped_in_both_packages() -> None:
    variables = from_modules.kubernetes("1.37.3").variables
    for package in ("k8s.io/component-base/version", "k8s.io/client-go/pkg/version"):
        stamps = [variables[f"{package}.{name}"] for name in ("gitVersion", "gitMajor", "gitMinor")]
        assert stamps == ["v1.37.3", "1", "37"]
