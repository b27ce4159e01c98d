"""What another command has set stays, unless the applied file names it."""

import pytest

from tests.wdrip.planning.change.clusters import PACKAGES, V37, cluster, file
from wdrip.errors import InvalidInput
from wdrip.models.change.plan import ChangeRequest
from wdrip.planning.change.plan import plan_request

WINDOW = {"schedule": "0 2 * * 6", "duration": "4h"}
SET_BY_COMMANDS = {
    "backup": {
        "keep": 9,
        "cron": "0 * * * *",
        "maxAgeSeconds": 9000,
        "tiers": {"hourly": 0, "weekly": 12},
        "copyTo": {"bucket": "my-copies", "region": "cn-beijing"},
        "continuous": True,
        "recoveryWindowSeconds": 604_800,
        "fullDrillEverySeconds": 604_800,
    },
    "maintenanceWindows": [WINDOW],
    "deletionProtection": True,
    "certificatesAfter": "2026-01-01T00:00:00Z",
}


def plan(record, edits=None):
    """Plan the request as the worker gets it: serialized by the command, and again by the workflow."""
    request = ChangeRequest(config=file(edits))
    for _ in range(2):
        request = ChangeRequest.model_validate_json(request.model_dump_json())
    return plan_request(record, request, PACKAGES, "nearest")


def test_the_original_file_changes_nothing_and_a_note_says_what_stays():
    planned = plan(cluster(edits=SET_BY_COMMANDS))
    assert (planned.is_empty, planned.differences) == (True, [])
    (note,) = (note for note in planned.notes if "the cluster's values stay" in note)
    assert "backup.keep" in note


def test_a_cluster_that_matches_its_file_gets_no_such_note():
    notes = plan(cluster(edits={"backup.continuous": True})).notes
    assert [note for note in notes if "stay" in note] == []


@pytest.mark.parametrize(
    ("edits", "changed"),
    [
        ({"backup.keep": 4}, {"backup.keep": "4"}),
        ({"backup.tiers.daily": 7}, {"backup.tiers.daily": "7"}),
        ({"backup.tiers.hourly": 24}, {"backup.tiers.hourly": "24"}),
        ({"backup.recoveryWindowSeconds": None}, {"backup.recoveryWindowSeconds": "not set"}),
        ({"backup.intervalSeconds": 600}, {"backup.cron": "not set"}),
        ({"backup.copyTo": None}, {"backup.copyTo.bucket": "not set", "backup.copyTo.region": "not set"}),
        ({"backup.copyTo.bucket": "my-copies"}, {}),
        ({"backup.copyTo.bucket": "other"}, {"backup.copyTo.bucket": "other", "backup.copyTo.region": '""'}),
        ({"maintenanceWindows": []}, {"maintenanceWindows": "not set"}),
        ({"deletionProtection": False}, {"deletionProtection": "false"}),
    ],
)
def test_only_the_named_keys_change(edits, changed):
    planned = plan(cluster(edits=SET_BY_COMMANDS), edits)
    assert {row.field: row.desired for row in planned.differences} == changed
    assert planned.is_empty == (not changed)


def test_a_key_that_contradicts_one_that_stays_is_rejected():
    with pytest.raises(InvalidInput, match=r"backup.maxAgeSeconds: is shorter than the interval") as refused:
        plan(cluster(edits={"backup.maxAgeSeconds": 1200}), {"backup.intervalSeconds": 3600})
    assert refused.value.remedy == "write 3600 or more"


def test_the_original_file_does_not_undo_an_upgrade():
    with pytest.raises(InvalidInput, match=r"1.36.8 is a downgrade from 1.37.3"):
        plan(cluster(V37))


@pytest.mark.parametrize(
    ("sources", "opens"), [(None, True), (["0.0.0.0/0"], True), (["198.51.100.0/24"], False)]
)
def test_a_plan_says_that_the_api_opens(sources, opens):
    record = cluster(edits={"apiEndpoint.allowedSources": ["203.0.113.0/24"]})
    planned = plan(record, {"apiEndpoint.allowedSources": sources} if sources else {})
    assert ["opens to anyone on the internet" in warning for warning in planned.warnings] == [True] * opens
