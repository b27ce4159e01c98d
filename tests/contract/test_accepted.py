"""A file that a release accepted is still accepted, and has the same values, unless it has a mistake."""

import json

import pytest

from tests.contract.accepted import FILES, read_values
from tests.contract.releases import releases_with
from wdrip.errors import InvalidInput

RECORDED = {
    (release.name.split("-")[1], file["name"]): file
    for release in releases_with("accepted.jsonl")
    for file in map(json.loads, (release / "accepted.jsonl").read_text().splitlines())
}
CORRECTED = {
    ("0.3.0", "cluster: leading zero"): {".backup.keep": 10},
    ("0.3.0", "manifest: y"): {"value": True},
    ("0.3.0", "manifest: 08"): {"value": 8},
    ("0.3.0", "manifest: 1e3"): {"value": 1000},
}
"""Today's values where a release misread the file.

CHANGELOG.md lists each, and `BASE_60`.
"""
BASE_60 = ("0.3.0", "cluster: base 60")
MISTAKES = {
    "access: two contexts of one name": "rename or remove",
    "access: two providers of one name": "rename or remove",
    "access: variable without braces": "envsubst",
    "cluster: quoted variable in the OIDC client": "!!str",
    "cluster: variable in the OIDC client": "!!str",
    "cluster: quoted variable in an argument": "!!str",
    "cluster: variable in an argument": "!!str",
    "cluster: window": "Pacific/Pitcairn for UTC-8",
    "cluster: region of a copy with oss-": "write cn-beijing",
}
"""The files that releases used after a warning, and a part of today's remedy. See CHANGELOG.md."""
REJECTED = {key for key in RECORDED if key[1] in MISTAKES}


@pytest.mark.parametrize("key", sorted(REJECTED), ids=" ".join)
def test_mistake_that_a_release_accepted_is_rejected_with_its_remedy(key, tmp_path):
    with pytest.raises(InvalidInput, match=MISTAKES[key[1]]):
        read_values(key[1], RECORDED[key]["text"], tmp_path)


@pytest.mark.parametrize("key", sorted(RECORDED.keys() - {BASE_60} - REJECTED), ids=" ".join)
def test_accepted_file_keeps_its_values(key, tmp_path):
    file = RECORDED[key]
    expected = file["values"] | CORRECTED.get(key, {})
    assert (expected != file["values"]) == (key in CORRECTED)
    today = read_values(file["name"], file["text"], tmp_path)
    assert {path: today.get(path) for path in expected} == expected


def test_time_of_day_is_not_read_as_a_number_of_seconds(tmp_path):
    file = RECORDED[BASE_60]
    with pytest.raises(InvalidInput, match="intervalSeconds"):
        read_values(file["name"], file["text"], tmp_path)


def test_every_example_is_recorded_or_can_be_recorded_with_the_next_release(tmp_path):
    """The recorder leaves out what is rejected, so a mistake in an example would go unnoticed."""
    assert {"0.3.0", "0.4.0"} <= {version for version, _ in RECORDED}
    for name in FILES.keys() - {name for _, name in RECORDED}:
        assert read_values(name, FILES[name], tmp_path)
