"""The advice about packages, creates and deletions."""

_PACKAGES = "tests/starters/test_package_advice.py::test_"
_CREATES = "tests/starters/test_create_advice.py::test_"
_LOCAL_DATA = "tests/starters/test_local_data.py::test_"
_DOCTOR = "tests/starters/doctor/test_doctor_advice.py::test_"

_CREATE_GETS_PACKAGES = _PACKAGES + "a_create_gets_its_packages"
_FLAGS = _PACKAGES + "another_upload_tells_a_cluster_the_flags_of_its_package"
_NEW_ACCOUNT = _DOCTOR + "what_a_new_account_lacks_is_made"
_APPLY_SETUP = _CREATES + "a_setup_is_applied"
_DELETE_AGAIN = _CREATES + "a_failed_delete_is_repeated"
_POLICY_PLAN = "tests/activities/change/test_policy_plan.py::test_an_upload_lets_the_plan_enforce_policies"
_SWITCH_POLICIES = "tests/e2e/test_pod_isolation.py::test_both_are_turned_off_and_on_without_a_new_machine"

SCENARIOS: dict[tuple[str, str], tuple[int, list[str]]] = {
    ("activities/machine/node_setup.py", "wdrip apply"): (1, [_APPLY_SETUP]),
    ("activities/machine/run_command.py", "wdrip build"): (1, [_PACKAGES + "a_damaged_archive_is_replaced"]),
    ("activities/sandbox/backups.py", "wdrip build"): (
        1,
        [_PACKAGES + "the_package_of_a_backup_is_uploaded_again"],
    ),
    ("activities/store/index.py", "wdrip delete"): (
        1,
        [_CREATES + "a_cluster_that_claimed_the_name_first_is_deleted"],
    ),
    ("activities/store/packages.py", "wdrip build"): (1, [_FLAGS]),
    ("starters/bootstrap.py", "wdrip apply"): (
        1,
        [_DOCTOR + "file_that_differs_from_its_cluster_is_applied_before_a_bootstrap"],
    ),
    ("starters/bootstrap.py", "wdrip delete"): (1, [_DOCTOR + "a_failed_cluster_makes_way_for_a_bootstrap"]),
    ("starters/client/doctor/cloud.py", "wdrip bootstrap"): (1, [_NEW_ACCOUNT]),
    ("starters/client/doctor/cloud.py", "wdrip build"): (2, [_NEW_ACCOUNT]),
    ("starters/client/doctor/cloud.py", "wdrip create"): (
        1,
        [_DOCTOR + "the_second_bucket_is_made_by_a_create"],
    ),
    ("starters/client/doctor/cloud.py", "wdrip key"): (1, [_NEW_ACCOUNT]),
    ("starters/shared/local_data.py", "--delete-local-volumes"): (
        1,
        [
            _LOCAL_DATA + "delete_with_yes_alone_keeps_a_cluster_with_local_data",
            _LOCAL_DATA + "upgrade_names_the_data_and_neither_yes_nor_an_ignored_check_is_consent",
        ],
    ),
    ("starters/get.py", "wdrip build"): (1, [_PACKAGES + "an_empty_list_of_packages_is_filled"]),
    ("wdrip/models/cluster/requests.py", "wdrip create"): (
        1,
        [_CREATES + "a_secret_that_a_request_may_not_carry_is_sent_by_the_command"],
    ),
    ("wdrip/models/config/node_setup.py", "wdrip apply"): (1, [_APPLY_SETUP]),
    ("wdrip/models/config/node_setup.py", "wdrip create"): (
        1,
        [_CREATES + "a_setup_that_a_request_may_not_carry_is_sent_by_a_create"],
    ),
    ("wdrip/models/package.py", "wdrip build"): (
        4,
        [_PACKAGES + "a_missing_package_is_built", _PACKAGES + "a_damaged_index_is_rebuilt"],
    ),
    ("wdrip/package/publish.py", "wdrip build"): (
        1,
        [_PACKAGES + "an_archive_that_changed_during_its_upload_is_built_again"],
    ),
    ("wdrip/planning/create/arguments.py", "wdrip build"): (1, [_FLAGS]),
    ("wdrip/models/package.py", "wdrip apply"): (1, [_SWITCH_POLICIES]),
    ("wdrip/planning/create/optional_addons.py", "wdrip build"): (2, [_CREATE_GETS_PACKAGES, _POLICY_PLAN]),
    ("wdrip/planning/create/optional_addons.py", "wdrip apply"): (1, [_POLICY_PLAN]),
    ("wdrip/planning/facts/network_policies.py", "wdrip apply"): (2, [_SWITCH_POLICIES]),
    ("wdrip/planning/create/versions.py", "wdrip build"): (2, [_CREATE_GETS_PACKAGES]),
    ("wdrip/planning/events/messages.py", "wdrip delete"): (
        2,
        [_DELETE_AGAIN, _CREATES + "the_notification_of_a_failed_delete_repeats_the_deletion_of_the_backups"],
    ),
    ("wdrip/planning/pools/spec.py", "wdrip apply"): (1, [_APPLY_SETUP]),
    ("wdrip/store/keys/package_hashes.py", "wdrip build"): (
        1,
        [_PACKAGES + "an_unsigned_package_is_replaced"],
    ),
    ("workflows/cluster/managed.py", "wdrip delete"): (
        1,
        [_CREATES + "a_cluster_whose_cancellation_was_refused_is_deleted"],
    ),
    ("workflows/cluster/operations/create.py", "wdrip delete"): (
        2,
        [
            _CREATES + "a_cluster_whose_workflow_has_the_name_is_deleted",
            _CREATES + "what_a_failed_create_left_is_deleted",
        ],
    ),
    ("workflows/cluster/operations/delete.py", "wdrip delete"): (
        1,
        [_DELETE_AGAIN, _CREATES + "a_failed_delete_is_repeated_with_its_options"],
    ),
}

MENTIONS: dict[tuple[str, str], tuple[int, str]] = {
    ("wdrip/models/cluster/requests.py", "wdrip create"): (
        1,
        "says why files are ignored; the advice is to send their objects",
    ),
    ("wdrip/package/container_image.py", "wdrip build"): (1, "is the `created_by` of an image's layer"),
    ("wdrip/planning/create/arguments.py", "wdrip create"): (
        1,
        "says why a file is refused; the advice is to write the policy itself",
    ),
}
