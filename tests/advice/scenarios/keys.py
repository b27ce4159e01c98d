"""The advice about keys, credentials and the connection to the worker."""

_KEY = "tests/starters/key/test_key_advice.py::test_"
_ROTATE = "tests/starters/key/test_rotate.py::test_"
_WRAPPED = "tests/starters/key/test_wrapped_copy.py::test_"
_SETUP = "tests/starters/test_setup_advice.py::test_"

_FIRST_KEY = _KEY + "a_bucket_gets_its_first_key_as_advised"
_NOT_GENERATED = _KEY + "a_key_that_a_worker_cannot_generate_is_created_as_advised"
_FINISH_ROTATION = _KEY + "a_rotation_that_only_added_its_key_is_finished_as_advised"
_BUCKET = _SETUP + "a_buckets_settings_are_corrected_as_advised"
_STACK = (
    "tests/starters/local/test_stack.py::"
    "test_up_is_idempotent_restarts_and_promotes_and_down_asks_and_leaves_nothing"
)

SCENARIOS: dict[tuple[str, str], tuple[int, list[str]]] = {
    ("starters/client/create.py", "wdrip key"): (
        1,
        [_KEY + "the_key_that_a_worker_generates_is_saved_as_advised"],
    ),
    ("starters/client/management.py", "wdrip adopt"): (
        1,
        [
            "tests/starters/client/test_management.py::"
            "test_cluster_of_another_installation_is_not_reported_as_unmanaged"
        ],
    ),
    ("starters/client/session.py", "wdrip config"): (
        1,
        [_SETUP + "the_context_of_a_cluster_is_chosen_as_advised"],
    ),
    ("starters/client/session.py", "wdrip create"): (1, [_SETUP + "a_first_cluster_is_created_as_advised"]),
    ("starters/client/temporal.py", "python -m worker"): (
        1,
        ["tests/test_worker.py::test_a_missing_worker_is_started_as_advised"],
    ),
    ("starters/key.py", "wdrip key"): (
        10,
        [
            _FIRST_KEY,
            _FINISH_ROTATION,
            _KEY + "a_new_bucket_gets_the_key_that_was_to_be_verified",
            _KEY + "an_export_is_verified_as_advised",
            _KEY + "a_key_that_is_in_use_is_rotated_instead_of_replaced",
            _KEY + "a_key_that_another_installation_uses_is_rotated_as_advised",
            _ROTATE + "new_key_that_is_lost_halfway_can_be_withdrawn",
        ],
    ),
    ("starters/local/stack.py", "wdrip down"): (
        1,
        [_SETUP + "an_interrupted_removal_of_a_stack_is_repeated_as_advised"],
    ),
    ("wdrip/clients/oss.py", "ossutil api"): (1, [_BUCKET]),
    ("wdrip/clients/oss.py", "ossutil bucket-versioning"): (1, [_BUCKET]),
    ("wdrip/models/config/software.py", "wdrip token"): (
        1,
        [_SETUP + "a_malformed_token_is_replaced_as_advised"],
    ),
    ("wdrip/models/config/local_stack.py", "wdrip up"): (
        1,
        [_STACK, _SETUP + "the_worker_of_the_users_local_stack_is_started_as_advised"],
    ),
    ("wdrip/models/config/profiles.py", "aliyun configure"): (
        1,
        ["tests/wdrip/clients/credentials/test_profile_file.py::test_a_profile_is_configured_as_advised"],
    ),
    ("wdrip/models/base/files/permissions.py", "chmod 600"): (
        1,
        [_SETUP + "files_that_others_can_read_are_made_private_as_advised"],
    ),
    ("wdrip/models/config/provider.py", "wdrip up"): (1, [_STACK]),
    ("wdrip/store/public_access.py", "ossutil api"): (2, [_BUCKET]),
    ("wdrip/store/public_access.py", "ossutil set-acl"): (1, [_BUCKET]),
    ("wdrip/planning/keys.py", "wdrip key"): (
        1,
        [
            _FINISH_ROTATION,
            _KEY + "a_new_key_is_saved_as_its_notice_advises",
            _WRAPPED + "a_create_waits_for_a_verified_copy_if_the_key_cannot_be_wrapped",
            _WRAPPED + "a_rotation_encrypts_nothing_with_a_key_that_has_no_second_copy",
            _WRAPPED + "a_cluster_whose_key_has_one_copy_is_unhealthy",
        ],
    ),
    ("wdrip/security/encryption.py", "wdrip key"): (1, [_NOT_GENERATED]),
    ("wdrip/store/keys/master_key.py", "wdrip key"): (
        1,
        [
            _NOT_GENERATED,
            _KEY + "the_advice_to_replace_a_lost_key_names_the_signatures_that_are_lost",
        ],
    ),
    ("wdrip/store/keys/rotation.py", "wdrip key"): (
        2,
        [
            _FIRST_KEY,
            _ROTATE + "rotation_waits_for_a_recovery_and_reencrypts_other_clusters",
            "tests/starters/key/test_workers.py::test_rotation_waits_until_a_running_worker_was_given_the_new_key",
        ],
    ),
}

_IS_RUNNING = "It names the running command that holds a lock."

MENTIONS: dict[tuple[str, str], tuple[int, str]] = {
    ("starters/notify.py", "wdrip notify"): (1, "The test notification says which command sent it."),
    ("wdrip/security/key_file.py", "wdrip key"): (1, _IS_RUNNING),
    ("wdrip/store/keys/master_key.py", "wdrip key"): (1, "It says which command wrote the file to look for."),
    ("wdrip/store/keys/rotation.py", "wdrip key"): (1, _IS_RUNNING),
    ("wdrip/store/keys/secrets_lock.py", "wdrip key"): (1, _IS_RUNNING),
}
