"""The advice to add a flag that makes a command go further, or that chooses the state of a recovery."""

_FROM_RUNNING = "tests/starters/test_recover_from_running.py::test_"
_RESTORE = "tests/starters/test_restore.py::test_"
_CREATES = "tests/starters/test_create_advice.py::test_"
_DELTAS = "tests/activities/recovery/test_deltas.py::test_"
_BACKUPS = "tests/activities/recovery/test_backup_advice.py::test_"
_EARLIER = "tests/activities/recovery/test_earlier_cluster.py::test_"

SCENARIOS: dict[tuple[str, str], tuple[int, list[str]]] = {
    ("activities/create/addons.py", "--keep-on-failure"): (
        1,
        [_CREATES + "what_a_failed_create_left_is_deleted"],
    ),
    ("activities/recovery/deltas.py", "--at"): (
        3,
        [
            _DELTAS + "doubted_deltas_are_replayed_only_on_request_until_a_drill_matches",
            _DELTAS + "no_delta_is_offered_while_etcd_is_split",
            _DELTAS + "the_changes_before_an_upgrade_are_replayed_as_advised",
            _DELTAS + "a_failed_replay_is_tried_again_as_advised_with_every_change",
        ],
    ),
    ("activities/recovery/deltas.py", "--backup"): (
        1,
        [_DELTAS + "the_snapshot_of_a_time_that_cannot_be_replayed_is_restored_as_advised"],
    ),
    ("activities/recovery/offers.py", "--backup"): (
        3,
        [
            "tests/activities/recovery/test_last_recovery.py"
            "::test_the_advice_to_restore_a_backup_from_before_the_recovery_says_that_the_damage_can_return",
            _BACKUPS + "another_backup_is_used_as_advised_if_a_file_of_the_newest_is_lost",
        ],
    ),
    ("starters/view/offers.py", "--allow-shared-resources"): (
        1,
        [_FROM_RUNNING + "answer_at_the_terminal_is_not_enough"],
    ),
    ("starters/view/offers.py", "--delete-local-volumes"): (
        2,
        [
            "tests/starters/test_recover.py"
            "::test_only_the_option_of_the_approving_command_consents_to_the_loss_of_local_data",
            "tests/activities/recovery/test_local_volumes.py"
            "::test_consent_deletes_the_machine_with_the_volumes_that_were_shown",
        ],
    ),
    ("starters/view/offers.py", "--sizes backup"): (
        2,
        [
            "tests/starters/test_recover.py::test_answering_yes_recovers_the_chosen_backup_with_its_sizes",
            "tests/workflows/recovery/test_sizes.py"
            "::test_the_sizes_at_the_backup_come_back_on_request_and_an_accepted_scale_is_named",
        ],
    ),
    ("wdrip/models/recovery/plan.py", "--allow-shared-resources"): (
        1,
        [
            _FROM_RUNNING + "yes_is_not_enough_when_both_clusters_would_share_cloud_resources",
            _RESTORE + "another_running_cluster_keeps_its_load_balancers_unless_the_user_insists",
        ],
    ),
    ("wdrip/planning/backup/timeline.py", "--backup"): (
        1,
        [_BACKUPS + "the_snapshot_nearest_to_a_time_without_deltas_is_offered_as_advised"],
    ),
    ("wdrip/planning/change/preflight/nodes.py", "--ignore-preflight"): (
        1,
        [
            "tests/activities/change/preflight/test_preflight_checks.py"
            "::test_ignoring_the_check_of_budgets_as_advised_lets_the_change_start",
            "tests/activities/pools/test_rollout_workloads.py"
            "::test_upgrade_evicts_a_pod_only_if_its_operator_allows_that_after_the_cordon",
        ],
    ),
    ("wdrip/planning/change/rollback.py", "--back"): (
        1,
        [
            "tests/wdrip/planning/change/test_rollback.py"
            "::test_the_rollback_that_is_advised_after_a_roll_forward_loses_what_the_advice_names"
        ],
    ),
    ("wdrip/planning/objects/plan.py", "--overwrite"): (
        1,
        [
            "tests/starters/test_cascade.py::test_a_dependent_that_an_operator_has_made_again_can_be_overwritten",
            _RESTORE + "a_repeated_overwrite_does_not_restore_the_backup_that_it_took",
        ],
    ),
    ("wdrip/planning/objects/plan.py", "--to-namespace"): (
        1,
        [_RESTORE + "a_terminating_namespace_is_restored_into_another_as_advised"],
    ),
    ("wdrip/planning/recovery/plan.py", "--backup"): (
        1,
        [_BACKUPS + "the_next_good_backup_before_a_bad_one_is_offered_as_advised"],
    ),
    ("wdrip/planning/recovery/plan.py", "--at"): (
        1,
        [_EARLIER + "of_several_earlier_clusters_the_last_is_meant_and_a_time_selects_another"],
    ),
    ("wdrip/security/kubeconfig.py", "--merge"): (
        1,
        ["tests/wdrip/security/test_kubeconfig.py::test_the_advice_to_merge_names_the_switch_of_the_context"],
    ),
    ("workflows/cluster/operations/delete.py", "--force"): (
        2,
        [_CREATES + "a_refused_delete_is_forced_and_retains_the_backups"],
    ),
}

MENTIONS: dict[tuple[str, str], tuple[int, str]] = {
    ("starters/get.py", "--merge"): (1, "a usage error lists the options of a kubeconfig"),
    ("starters/upgrade.py", "--back"): (1, "a usage error lists the operations"),
    ("starters/view/offers.py", "--sizes backup"): (1, "says what the flag that was given does"),
    ("wdrip/planning/change/plan.py", "--back"): (1, "says how far a rollback would reach"),
}
