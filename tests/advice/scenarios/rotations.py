"""The advice about the rotation of a cluster's CAs and keys."""

_TEST = "tests/starters/test_certificates.py::test_"
_WHOLE = _TEST + "an_expiring_ca_is_replaced_and_a_paused_worker_catches_up_as_advised"

SCENARIOS: dict[tuple[str, str], tuple[int, list[str]]] = {
    ("wdrip/models/cluster/rotation_advice.py", "wdrip certificates"): (
        2,
        [_WHOLE, _TEST + "an_interrupted_rotation_is_continued_as_advised"],
    ),
    ("wdrip/planning/masters/certificates.py", "wdrip certificates"): (1, [_WHOLE]),
    ("wdrip/planning/rotation/dependents.py", "kubectl annotate"): (1, [_WHOLE]),
    ("wdrip/planning/change/rotation.py", "wdrip certificates"): (
        1,
        [_TEST + "a_second_rotation_is_possible_once_the_first_is_completed_as_advised"],
    ),
    ("wdrip/planning/change/rotation.py", "--complete"): (1, [_WHOLE]),
    ("wdrip/planning/change/rotation.py", "wdrip upgrade"): (
        1,
        [_TEST + "a_rollback_window_is_ended_as_advised"],
    ),
}

MENTIONS: dict[tuple[str, str], tuple[int, str]] = {
    ("wdrip/models/change_state/rotation.py", "wdrip certificates"): (
        1,
        "builds the command; each caller counts",
    ),
}
