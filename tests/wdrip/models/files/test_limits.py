"""A file that would take too much time or memory is rejected while it is read."""

import io
import re
from pathlib import Path

import pytest

from tests.wdrip.models.files.samples import (
    AUDIT,
    CLUSTER,
    MANIFEST,
    access,
    audit,
    cluster,
    in_kubernetes,
    manifests,
    refusal,
)
from tests.world.examples import ACCESS
from wdrip.models.base.files.source import MANIFESTS, SETTINGS, Source
from wdrip.models.config.manifests import pack_manifests, read_manifests, unpack_manifests

FILES = [
    (cluster, CLUSTER, SETTINGS),
    (access, ACCESS, SETTINGS),
    (audit, AUDIT, SETTINGS),
    (manifests, MANIFEST, MANIFESTS),
]


def doubling(first, template):
    """Return keys of which each has twice the content of the one before, a million times in all."""
    return f"k0: &k0 {first}\n" + "".join(
        f"k{n + 1}: &k{n + 1} {template.replace('@', f'*k{n}')}\n" for n in range(22)
    )


@pytest.mark.parametrize(("read", "text", "limits"), FILES, ids=["cluster", "access", "audit", "manifests"])
def test_aliases_and_nesting_are_limited(read, text, limits):
    for bomb in (doubling("a", "[@, @]"), doubling("{a: b}", "{<<: [@, @]}")):
        assert f"limit of {limits.values:,} values" in refusal(read, text + bomb)
    assert f"limit of {limits.size // 10**6} MB" in refusal(read, text + doubling("a" * 9000, "[@, @]"))
    chain = "k0: &k0 a\n" + "".join(f"k{n + 1}: &k{n + 1} [*k{n}]\n" for n in range(limits.depth))
    for deep in ("k: " + "[" * 10_000, "k:\n" + "- " * 10_000, chain):
        assert f"limit of {limits.depth} levels" in refusal(read, text + deep)


def test_endless_input_is_read_only_up_to_the_limit():
    class Endless(io.RawIOBase):
        given = 0

        def read(self, size):
            self.given += size
            return b"#" * size

    stream = Endless()
    assert "larger than the limit of 1 MB" in refusal(lambda name: Source.read_stream(stream, name), "big")
    assert stream.given < 2 * SETTINGS.size


def test_deepest_files_can_be_stored():
    def nested(levels):
        return "[" * levels + "]" * levels

    config = cluster(in_kubernetes(f"kubelet: {{a: {nested(SETTINGS.depth - 3)}}}"))
    assert config.model_validate_json(config.model_dump_json()) == config
    found = list(read_manifests("field", "a.yaml", f"{MANIFEST}spec: {nested(MANIFESTS.depth - 1)}"))
    assert unpack_manifests(pack_manifests(found)) == found


def test_only_the_first_of_many_problems_are_reported():
    assert len(refusal(cluster, CLUSTER + "".join(f"key{n}: a\n" for n in range(2000))).splitlines()) == 20


def test_limits_are_documented():
    page = (Path(__file__).parents[4] / "docs/reference/files.md").read_text(encoding="utf-8")
    for row in (
        f"| {SETTINGS.size // 10**6} MB | {MANIFESTS.size // 10**6} MB",
        f"| {SETTINGS.depth} | {MANIFESTS.depth} |",
        f"| {SETTINGS.values:,} | {MANIFESTS.values:,} |",
    ):
        assert row in page


def test_too_many_values_are_rejected_before_parsing(monkeypatch):
    monkeypatch.delattr("yaml.CSafeLoader")
    assert "limit of 2,000,000 values" in refusal(manifests, f"{MANIFEST}spec: [{'a,' * MANIFESTS.values}]")


LARGE = f"{MANIFEST}  more: {'a' * 10_000}\n---\n" * 101


@pytest.mark.parametrize(
    "excess",
    [doubling("a", "[@, @]"), "k: " + "[" * 300, "k: " + "{a: " * 300, "k:\n" + "- " * 300],
    ids=["aliases", "brackets", "braces", "dashes"],
)
def test_excess_at_the_end_of_a_large_file_is_found_before_the_first_object_is_read(excess):
    def first(text):
        return next(read_manifests("field", "a.yaml", text))

    line = int(re.search(r"in line (\d+)", refusal(first, excess))[1]) + LARGE.count("\n")
    assert re.search(rf"the limit of .* in line {line}\b", refusal(first, LARGE + excess))


def test_large_file_may_have_aliases_and_text_that_looks_nested():
    last = f"{MANIFEST}  a: &a '{'[' * 300}'\n  b: *a\n"
    assert manifests(LARGE + last)[-1]["data"]["b"] == "[" * 300
