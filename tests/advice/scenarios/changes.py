"""The advice about changes, upgrades and new versions of wdrip."""

_CHANGE = "tests/starters/test_change_advice.py::test_"
_ROLLOUT = "tests/starters/test_rollout.py::test_"
_PREFLIGHT = "tests/activities/change/preflight/test_preflight_checks.py::test_"
_OVERLOAD = "tests/world/adversarial/test_overloads.py::test_"
_SAFE = "tests/starters/test_safe_defaults.py::test_"
_VERDICT = "tests/workflows/test_verdict.py::test_"
_CASCADE = "tests/starters/test_cascade.py::test_"

_STOP = _CHANGE + "a_change_is_stopped_and_leaves_the_cluster_as_it_was"
_ROLL_BACK = _CHANGE + "an_upgrade_is_rolled_back_and_says_what_that_loses"
_BUILD_AGAIN = _CHANGE + "a_deleted_package_of_an_upgrade_is_built_again"
_RAMP = _ROLLOUT + "version_is_ramped_promoted_and_rolled_back"

SCENARIOS: dict[tuple[str, str], tuple[int, list[str]]] = {
    ("wdrip/models/change_state/manifests.py", "wdrip apply"): (
        1,
        [
            "tests/starters/test_apply.py::test_"
            "a_rejected_manifest_fails_the_command_and_the_status_until_it_is_mended"
        ],
    ),
    ("wdrip/planning/change/stopped.py", "wdrip apply"): (
        1,
        [_VERDICT + "a_stopped_change_is_half_done_only_if_a_part_of_it_is_in_effect"],
    ),
    ("wdrip/planning/change/stopped.py", "wdrip upgrade"): (
        2,
        [_VERDICT + "both_ways_out_of_a_half_done_upgrade_end_that_state"],
    ),
    ("wdrip/planning/change/manifests.py", "wdrip apply"): (
        1,
        [
            "tests/activities/change/actions/test_manifests.py::test_"
            "a_request_without_the_files_may_only_keep_their_list"
        ],
    ),
    ("activities/change/actions/control_plane.py", "kubectl edit"): (
        1,
        [
            "tests/activities/change/actions/test_write_config.py"
            "::test_damaged_config_map_is_left_to_its_repair_and_a_misshapen_one_is_named"
        ],
    ),
    ("activities/change/plan.py", "wdrip build"): (
        1,
        [_CHANGE + "the_deleted_package_of_a_rollback_is_built_again"],
    ),
    ("activities/change/plan.py", "wdrip recover"): (
        1,
        [_CHANGE + "a_cluster_without_a_quorum_is_recovered_before_its_rollback"],
    ),
    ("activities/change/preflight/checks.py", "wdrip build"): (1, [_BUILD_AGAIN]),
    ("activities/change/rehearsal.py", "wdrip build"): (1, [_BUILD_AGAIN]),
    ("deploy/monitoring/rules.yaml", "wdrip approve"): (
        1,
        ["tests/starters/test_advice.py::test_the_recovery_of_an_alert_is_approved"],
    ),
    ("starters/apply.py", "wdrip apply"): (
        4,
        [
            _CHANGE + "a_file_is_applied_as_the_usage_error_advises",
            _STOP,
            _SAFE + "the_option_needs_only_a_name",
        ],
    ),
    ("starters/view/status.py", "wdrip apply"): (
        1,
        [_SAFE + "the_command_in_the_status_adds_what_the_cluster_lacks"],
    ),
    ("starters/client/settings.py", "wdrip resume"): (
        1,
        ["tests/starters/test_pause.py::test_recovery_of_a_paused_cluster_succeeds_and_warns_of_the_pause"],
    ),
    ("starters/restore.py", "wdrip restore"): (
        1,
        [_CASCADE + "the_printed_command_restores_the_objects_of_a_crd_that_was_restored_alone"],
    ),
    ("starters/shared/change.py", "wdrip create"): (1, [_CHANGE + "the_cluster_of_a_file_is_created"]),
    ("starters/shared/change.py", "wdrip upgrade"): (1, [_ROLL_BACK]),
    ("starters/upgrade.py", "wdrip upgrade"): (
        2,
        [_ROLL_BACK, _CHANGE + "an_upgrade_is_rehearsed_as_the_usage_error_advises"],
    ),
    ("starters/view/change.py", "wdrip upgrade"): (1, [_ROLL_BACK]),
    ("starters/view/worker_versions.py", "wdrip migrate"): (
        1,
        ["tests/starters/test_migrate.py::test_cluster_is_migrated_once"],
    ),
    ("starters/view/worker_versions.py", "wdrip rollout"): (
        3,
        [_RAMP, _ROLLOUT + "a_ramp_is_promoted_or_ended_as_its_line_advises"],
    ),
    ("wdrip/clients/temporal/requirements.py", "temporal operator"): (
        1,
        [
            "tests/test_worker.py::test_a_namespace_without_search_attributes_is_refused_with_the_command_to_run"
        ],
    ),
    ("wdrip/planning/change/migration.py", "wdrip restore"): (
        1,
        ["tests/starters/test_restore.py::test_a_cluster_that_cannot_be_changed_is_copied_as_advised"],
    ),
    ("wdrip/planning/change/plan.py", "wdrip upgrade"): (
        1,
        [_CHANGE + "worker_nodes_that_were_rolled_back_are_upgraded_again"],
    ),
    ("wdrip/planning/change/preflight/apis.py", "kubectl delete"): (
        1,
        [_PREFLIGHT + "objects_of_a_removed_api_come_with_the_command_that_deletes_them"],
    ),
    ("wdrip/planning/change/preflight/webhooks.py", "kubectl edit"): (
        1,
        [_PREFLIGHT + "webhook_that_is_edited_as_advised_no_longer_refuses_an_upgrade"],
    ),
    ("wdrip/planning/change/rollback.py", "wdrip recover"): (
        1,
        [_CHANGE + "an_upgrade_whose_api_server_is_down_is_recovered_to_the_old_version"],
    ),
    ("wdrip/planning/change/rollback.py", "wdrip upgrade"): (
        2,
        [_STOP, _CHANGE + "masters_of_two_versions_are_rolled_back_and_then_finalized"],
    ),
    ("wdrip/planning/change/upgrade_versions.py", "wdrip build"): (
        1,
        [_CHANGE + "the_packages_that_an_upgrade_lacks_are_built"],
    ),
    ("wdrip/planning/change/upgrade_versions.py", "wdrip upgrade"): (1, [_ROLL_BACK]),
    **{
        ("wdrip/planning/objects/rules/state.py", command): (
            1,
            [
                "tests/e2e/test_restore_cases.py::test_helm_agrees_with_the_restored_objects_after_the_advised_command"
            ],
        )
        for command in ("helm rollback", "helm upgrade")
    },
    ("wdrip/planning/gates/overload.py", "wdrip apply"): (
        1,
        [
            _OVERLOAD + "a_larger_instance_type_replaces_the_overloaded_masters",
            _CHANGE + "the_masters_get_a_larger_instance_type_as_an_overload_advises",
        ],
    ),
    **{
        ("wdrip/planning/gates/overload.py", command): (
            1,
            [_OVERLOAD + "a_master_that_is_too_slow_for_a_rollout_is_resized_during_a_pause"],
        )
        for command in ("wdrip pause", "wdrip resume")
    },
    **{
        ("wdrip/planning/worker_versions/plan.py", command): (
            1,
            [
                "tests/e2e/test_released.py"
                "::test_a_cluster_of_0_6_0_whose_worker_is_gone_is_terminated_and_adopted"
            ],
        )
        for command in ("temporal workflow", "wdrip adopt")
    },
    ("wdrip/planning/worker_versions/plan.py", "wdrip rollout"): (
        6,
        [
            _RAMP,
            _ROLLOUT + "clusters_of_a_version_without_a_worker_are_named_everywhere_and_can_be_rescued",
            _ROLLOUT + "a_cluster_leaves_a_broken_version_as_advised",
        ],
    ),
    ("workflows/cluster/changes.py", "wdrip resume"): (1, [_STOP]),
    ("workflows/cluster/changes.py", "wdrip upgrade"): (1, [_STOP]),
}

MENTIONS: dict[tuple[str, str], tuple[int, str]] = {
    ("activities/create/manifests.py", "kubectl apply"): (1, "is a dry run, which changes nothing"),
    ("starters/shared/change.py", "wdrip upgrade"): (1, "the reason that a rehearsal records for itself"),
    ("wdrip/clients/temporal/requirements.py", "wdrip rollout"): (
        1,
        "says what the command needs of a server",
    ),
    ("wdrip/planning/objects/rules/state.py", "helm uninstall"): (1, "says why a release is not copied"),
}
