"""The advice about Nodes, pools and a cluster's status."""

_KUBECTL = "tests/advice/test_kubectl_advice.py::test_"
_WDRIP = "tests/starters/test_advice.py::test_"
_KEYS = "tests/starters/key/"

_RESUME = _WDRIP + "a_paused_cluster_is_resumed"
_APPROVE = _WDRIP + "an_offered_recovery_is_approved"

SCENARIOS: dict[tuple[str, str], tuple[int, list[str]]] = {
    ("wdrip/nodes/scripts/machine/prepare-disks.sh", "e2fsck"): (
        1,
        [
            "tests/advice/test_disk_advice.py::test_a_disk_without_a_superblock_is_repaired_as_advised",
            "tests/wdrip/planning/healing/test_rejoins.py::test_a_held_machine_joins_after_a_late_repair",
        ],
    ),
    ("wdrip/planning/facts/advice.py", "kubectl delete"): (
        1,
        [
            _KUBECTL + "a_circuit_breaker_names_the_machine_with_the_least_data",
            _KUBECTL + "the_advice_for_a_disrupted_zone_says_that_a_machine_with_data_is_held",
            _KUBECTL + "a_stopped_machine_that_does_not_start_is_replaced_as_advised",
            _KUBECTL + "three_masters_with_broken_kubelets_are_replaced_one_by_one_as_advised",
            _KUBECTL + "broken_machines_are_replaced_if_the_advice_is_followed_for_all_at_once",
            _KUBECTL + "a_master_whose_etcd_data_differs_is_replaced_as_advised",
        ],
    ),
    ("wdrip/planning/etcd/consistency.py", "kubectl delete"): (
        2,
        [_KUBECTL + "a_master_with_other_data_is_replaced_as_the_status_advises"],
    ),
    ("wdrip/planning/workloads/consent.py", "wdrip release"): (
        1,
        [_KUBECTL + "releasing_a_held_machine_without_a_node_as_advised_ends_the_hold_and_nothing_else"],
    ),
    ("wdrip/planning/workloads/consent.py", "kubectl annotate"): (
        1,
        [_KUBECTL + "consent_deletes_only_the_data_that_the_hold_names"],
    ),
    ("wdrip/planning/gates/pause.py", "kubectl annotate"): (
        1,
        [_KUBECTL + "a_paused_node_is_healed_once_its_annotation_is_removed_as_advised"],
    ),
    ("wdrip/planning/facts/blockers.py", "kubectl patch"): (
        1,
        [_KUBECTL + "a_node_that_a_finalizer_holds_is_removed_as_advised"],
    ),
    ("wdrip/planning/pools/kept.py", "kubectl patch"): (
        1,
        [_KUBECTL + "a_pool_that_stays_outdated_is_rolled_as_advised"],
    ),
    ("wdrip/planning/pools/scale.py", "kubectl patch"): (
        1,
        [_KUBECTL + "a_protected_pool_is_deleted_as_advised_except_for_its_data"],
    ),
    ("wdrip/planning/events/messages.py", "wdrip approve"): (
        1,
        ["tests/workflows/test_events.py::test_a_lost_quorum_is_told_once_and_well_again_follows"],
    ),
    ("wdrip/planning/ownership.py", "wdrip adopt"): (
        1,
        ["tests/starters/test_adopt.py::test_cluster_of_another_installation_is_taken_over_only_when_asked"],
    ),
    ("starters/pause.py", "wdrip resume"): (1, [_RESUME]),
    ("starters/view/status.py", "wdrip resume"): (1, [_RESUME]),
    ("starters/view/follow.py", "wdrip resume"): (1, [_RESUME]),
    ("starters/view/status.py", "wdrip approve"): (1, [_APPROVE]),
    ("starters/client/management.py", "wdrip delete"): (2, [_WDRIP + "what_a_lost_workflow_left_is_deleted"]),
    ("starters/client/management.py", "wdrip recover"): (1, [_WDRIP + "a_lost_recovery_is_started_again"]),
    ("starters/client/management.py", "wdrip adopt"): (1, [_WDRIP + "an_unmanaged_cluster_is_adopted"]),
    ("starters/client/backup_index.py", "wdrip backup"): (1, [_WDRIP + "a_first_backup_is_taken"]),
    ("activities/create/checklist.py", "wdrip delete"): (
        1,
        [_WDRIP + "deleting_a_cluster_of_the_same_name_says_what_is_lost"],
    ),
    ("workflows/cluster/validators.py", "wdrip protect"): (1, [_WDRIP + "a_protection_is_removed"]),
    ("workflows/cluster/operations/delete.py", "wdrip protect"): (1, [_WDRIP + "a_protection_is_removed"]),
    ("wdrip/planning/keys.py", "wdrip key"): (
        2,
        [_KEYS + "test_commands.py::test_reminder_ends_when_a_saved_copy_was_verified"],
    ),
    ("wdrip/store/keys/master_key.py", "wdrip key"): (
        1,
        [_KEYS + "test_commands.py::test_lost_unused_key_is_replaced_only_on_request"],
    ),
    ("wdrip/store/keys/rotation.py", "wdrip key"): (
        1,
        [_KEYS + "test_rotate.py::test_rotation_is_continued_only_with_its_key_or_withdrawn"],
    ),
}
