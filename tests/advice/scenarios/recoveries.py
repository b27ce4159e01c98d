"""The advice about backups, restores and recoveries."""

_RECOVERY = "tests/starters/test_recovery_advice.py::test_"
_RESTORE = "tests/starters/test_restore_advice.py::test_"
_ACTIVITY = "tests/activities/recovery/"
_FROM_RUNNING = "tests/starters/test_recover_from_running.py::test_"

_LOST_QUORUM = _RECOVERY + "the_recovery_from_a_lost_quorum_is_approved"
_OUTAGE = _RECOVERY + "an_outage_that_no_restart_ends_is_ended_by_a_recovery"
_SHARED_RESTORE = _RESTORE + "a_restore_that_would_share_a_load_balancer_is_repeated"
_WEBHOOKS = (
    "tests/activities/api/test_admission.py::"
    "test_the_advised_command_unblocks_the_cluster_and_deletes_no_other_webhook"
)
_CORRUPT = [
    "tests/advice/test_etcd_advice.py::test_corrupt_members_are_removed_and_their_masters_replaced",
    "tests/wdrip/nodes/test_real_reports.py::test_the_alarm_corrupt_is_named_until_the_advised_commands_clear_it",
]

SCENARIOS: dict[tuple[str, str], tuple[int, list[str]]] = {
    ("activities/backup/drills.py", "wdrip backup"): (1, [_RESTORE + "a_first_backup_is_taken_for_a_drill"]),
    ("starters/client/backup_index.py", "wdrip backup"): (
        1,
        [_RESTORE + "a_damaged_index_is_rebuilt_with_every_backup"],
    ),
    ("starters/client/backup_index.py", "wdrip recover"): (
        1,
        [_RECOVERY + "a_backup_of_an_earlier_cluster_replaces_the_current_one"],
    ),
    ("starters/client/change_log.py", "wdrip backup"): (
        1,
        [_RECOVERY + "continuous_backup_is_turned_on_for_the_log"],
    ),
    ("starters/client/health.py", "wdrip approve"): (1, [_LOST_QUORUM]),
    ("wdrip/planning/backup/health.py", "wdrip backup"): (1, [_RECOVERY + "a_failed_full_drill_is_repeated"]),
    ("starters/shared/recovery.py", "wdrip approve"): (
        2,
        [
            "tests/starters/test_rollback.py::test_the_offered_recovery_is_approved_as_advised",
            _RECOVERY + "an_older_state_that_yes_does_not_cover_is_approved",
        ],
    ),
    ("wdrip/models/objects/reports.py", "wdrip restore"): (1, [_SHARED_RESTORE]),
    ("wdrip/models/recovery/plan.py", "wdrip pause"): (
        1,
        [_RECOVERY + "the_masters_of_a_source_that_is_paused_as_advised_stay_stopped", _SHARED_RESTORE],
    ),
    ("wdrip/models/recovery/plan.py", "wdrip recover"): (
        2,
        [
            _FROM_RUNNING + "the_recovery_is_repeated_once_the_source_is_stopped",
            _FROM_RUNNING + "answer_at_the_terminal_is_not_enough",
            # One for each message that uses `format_recover_command`.
            _RECOVERY + "a_backup_is_restored_although_the_quorum_has_returned",
            _RECOVERY + "an_unverified_backup_is_restored_without_a_running_master",
            _RECOVERY + "the_whole_cluster_is_rolled_back_instead_of_restoring_nothing",
            _ACTIVITY + "test_offers.py::test_the_advice_to_restore_anyway_includes_the_deltas",
            _ACTIVITY
            + "test_offers.py::test_the_unverified_backup_of_a_deleted_cluster_is_offered_as_advised",
            _ACTIVITY + "test_last_changes.py::"
            "test_changes_that_cannot_be_taken_end_the_recovery_and_the_advised_one_leaves_them_out",
            _ACTIVITY + "test_settings.py::test_plan_without_the_encryption_setting_builds_nothing",
            _ACTIVITY + "test_versions.py::test_nothing_is_built_for_a_backup_that_the_package_cannot_read",
        ],
    ),
    ("wdrip/planning/facts/corrupt_alarm.py", "etcdctl alarm disarm"): (2, _CORRUPT),
    ("wdrip/planning/facts/corrupt_alarm.py", "etcdctl member remove"): (1, _CORRUPT),
    ("wdrip/planning/facts/corrupt_alarm.py", "wdrip recover"): (1, [_OUTAGE]),
    ("wdrip/planning/healing/outage.py", "wdrip recover"): (2, [_OUTAGE]),
    ("wdrip/planning/objects/rules/operators.py", "wdrip restore"): (
        1,
        [_RESTORE + "the_status_that_an_export_lacks_is_restored"],
    ),
    ("wdrip/planning/objects/rules/rollouts.py", "kubectl rollout"): (
        1,
        [
            _RESTORE + "the_command_for_a_paused_deployment_names_the_restored_one",
            "tests/e2e/test_restore_cases.py::test_a_paused_deployment_gets_its_pods_with_the_advised_command",
        ],
    ),
    ("wdrip/planning/recovery/admission.py", "kubectl delete"): (1, [_WEBHOOKS]),
    ("wdrip/planning/recovery/admission.py", "kubectl edit"): (2, [_WEBHOOKS]),
    ("wdrip/planning/recovery/admission.py", "kubectl patch"): (
        1,
        [
            _WEBHOOKS,
            "tests/e2e/test_lived_in.py::"
            "test_a_webhook_that_blocks_its_own_pod_is_named_with_the_command_that_frees_it",
        ],
    ),
    ("wdrip/planning/recovery/approval.py", "wdrip approve"): (1, [_LOST_QUORUM]),
    ("workflows/cluster/recovery/offers.py", "wdrip approve"): (
        3,
        [
            _RECOVERY + "the_next_backup_is_approved_after_one_that_does_not_restore",
            _FROM_RUNNING + "next_backup_needs_the_flag_and_the_plans_settings_apply_only_with_it",
            _RECOVERY + "the_new_plan_of_a_stale_offer_is_reviewed",
            _RECOVERY + "an_offer_that_was_made_during_an_approval_is_reviewed",
        ],
    ),
    ("workflows/cluster/recovery/quorum_loss.py", "wdrip approve"): (1, [_LOST_QUORUM]),
    ("workflows/cluster/validators.py", "wdrip approve"): (
        1,
        [_RECOVERY + "an_offer_that_replaced_the_shown_one_is_reviewed"],
    ),
}

MENTIONS: dict[tuple[str, str], tuple[int, str]] = {
    ("starters/backup.py", "kubectl apply"): (1, "the help of `wdrip backup export` names the file's format"),
}
