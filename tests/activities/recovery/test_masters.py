"""The new first master of a recovery: built, verified, restored, and cleaned of stale Nodes."""

import json
from dataclasses import replace

import pytest

from activities.create.first_master import Bootstrap
from activities.machine.launch import read_outputs
from activities.recovery.masters import RecoveryMasters
from activities.tasks import InitTask, RecoverTask
from tests.activities.indexed import add_to_index
from tests.activities.recovery.recoveries import ATTEMPT, NEWEST, SNAPSHOT, Recovery
from tests.activities.scripted import ZONES
from wdrip import names
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.backup.index import Quality
from wdrip.models.cluster.digests import master_digest
from wdrip.models.cluster.record import MachineRecord

FIRST, SECOND = ZONES[::-1]
"""In the order of the cluster's configuration."""
TYPE = "ecs.c6.xlarge"


@pytest.fixture
def masters(recovery: Recovery) -> RecoveryMasters:
    return RecoveryMasters(recovery.cloud.clients())


@pytest.fixture
def staged(recovery: Recovery) -> RecoverTask:
    """A recovery whose secrets are staged; the cluster's own are lost."""
    key = names.staged_secrets_key("c1", ATTEMPT)
    task = recovery.task(recovery.back_up())
    recovery.objects[key] = recovery.sealed(recovery.opened(names.secrets_key("c1")), key)
    del recovery.objects[names.secrets_key("c1")]
    return task


@pytest.fixture
def built(recovery: Recovery) -> RecoverTask:
    """A recovery whose master is built."""
    return recovery.task(recovery.back_up(), recovery.add("i-new", names.ROLE_COMING, recovery=ATTEMPT))


def prints(recovery: Recovery, operation: str, **finding: object) -> None:
    recovery.cloud.machines.outputs[operation] = f"wdrip-result {json.dumps(finding)}"


# --- built ----------------------------------------------------------------------------------------


def test_master_is_built_with_the_staged_secrets(
    recovery: Recovery, masters: RecoveryMasters, staged: RecoverTask
) -> None:
    machine: MachineRecord = recovery.run(masters.build_recovery_master, staged)
    (started,) = recovery.cloud.machines.machines.values()
    assert (machine.instance_id, machine.zone_id) == (started.instance_id, FIRST)
    assert started.tags == {
        **recovery.tags(),
        names.TAG_ROLE: names.ROLE_COMING,
        names.TAG_RECOVERY: ATTEMPT,
        names.TAG_SPEC: master_digest(recovery.record),
    }
    assert (machine.instance_id, "receive-secrets") in recovery.operations()
    assert [key for key in recovery.objects if key.startswith(names.TRANSIT_PREFIX)] == []


def test_next_zone_is_used_if_sold_out_and_a_retry_finds_that_machine(
    recovery: Recovery, masters: RecoveryMasters, staged: RecoverTask
) -> None:
    recovery.cloud.machines.sold_out = {(TYPE, FIRST)}
    machine: MachineRecord = recovery.run(masters.build_recovery_master, staged)
    assert machine.zone_id == SECOND
    recovery.cloud.machines.sold_out = set()
    assert recovery.run(masters.build_recovery_master, staged) == machine
    assert len(recovery.cloud.machines.machines) == 1


def test_zone_of_the_lost_masters_is_tried_last(
    recovery: Recovery, masters: RecoveryMasters, staged: RecoverTask
) -> None:
    lost = MachineRecord(instance_id="i-m1", private_ip="192.168.0.9", zone_id=FIRST, role=names.ROLE_MASTER)
    add_to_index(recovery.cloud, recovery.record.model_copy(update={"machines": [lost]}))
    machine: MachineRecord = recovery.run(masters.build_recovery_master, staged)
    assert machine.zone_id == SECOND


def test_another_attempt_has_a_machine_of_its_own(
    recovery: Recovery, masters: RecoveryMasters, staged: RecoverTask
) -> None:
    theirs = recovery.add("i-theirs", names.ROLE_COMING, recovery="another attempt")
    machine: MachineRecord = recovery.run(masters.build_recovery_master, staged)
    assert machine.instance_id != theirs.instance_id


def test_every_sold_out_zone_is_named(
    recovery: Recovery, masters: RecoveryMasters, staged: RecoverTask
) -> None:
    recovery.cloud.machines.sold_out = {(TYPE, zone) for zone in ZONES}
    with pytest.raises(PermanentError, match=f"no {TYPE} in {FIRST}; no {TYPE} in {SECOND}"):
        recovery.run(masters.build_recovery_master, staged)


def test_rollback_deletes_only_this_attempts_machine(
    recovery: Recovery, masters: RecoveryMasters, built: RecoverTask
) -> None:
    recovery.add("i-m1", names.ROLE_MASTER, recovery=ATTEMPT)
    recovery.add("i-theirs", names.ROLE_COMING, recovery="another attempt")
    for _ in range(2):
        recovery.run(masters.release_recovery_master, built)
    assert set(recovery.cloud.machines.machines) == {"i-m1", "i-theirs"}


# --- proven and restored --------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("content", "reason"),
    [(None, "its object is missing from the bucket"), (SNAPSHOT[:-1], "it has 17 bytes, not 18")],
    ids=["missing", "truncated"],
)
def test_missing_or_truncated_backup_is_bad_without_a_drill(
    recovery: Recovery, masters: RecoveryMasters, built: RecoverTask, content: bytes | None, reason: str
) -> None:
    del recovery.objects[built.backup.path]
    if content is not None:
        recovery.objects[built.backup.path] = content
    verdict = recovery.run(masters.run_restore_test, built)
    assert (verdict.ok, verdict.reason) == (False, reason)
    assert recovery.operations() == []
    found = recovery.store("c1").index().entries[0]
    assert (found.quality, found.rejection) == (Quality.BAD, reason)


@pytest.mark.parametrize(
    ("ok", "quality"), [(True, Quality.VERIFIED), (False, Quality.BAD)], ids=["good", "bad"]
)
def test_restore_test_result_is_stored_in_the_entry(
    recovery: Recovery, masters: RecoveryMasters, built: RecoverTask, ok: bool, quality: Quality
) -> None:
    prints(recovery, "verify-snapshot", ok=ok, reason="" if ok else "it does not restore")
    assert recovery.run(masters.run_restore_test, built).ok is ok
    assert recovery.operations() == [("i-new", "verify-snapshot")]
    script = recovery.script("verify-snapshot")
    assert "WDRIP_KEEP=yes" in script, "what was proven is what is restored"
    assert recovery.store("c1").index().entries[0].quality is quality
    assert names.backup_hold_key("c1", NEWEST) not in recovery.objects


def test_missing_output_does_not_mark_the_backup_bad(
    recovery: Recovery, masters: RecoveryMasters, built: RecoverTask
) -> None:
    with pytest.raises(PermanentError, match=r"i-new .*no verification"):
        recovery.run(masters.run_restore_test, built)
    with pytest.raises(PermanentError, match=r"i-new .*what it restored"):
        recovery.run(masters.restore_backup, built)
    assert recovery.store("c1").index().entries == (built.backup,)


def test_etcd_is_restored_with_a_new_cluster_token(
    recovery: Recovery, masters: RecoveryMasters, built: RecoverTask
) -> None:
    prints(recovery, "restore-etcd", revision=100, live_keys=40)
    assert recovery.run(masters.restore_backup, built).revision == 100
    assert f"WDRIP_CLUSTER_TOKEN={ATTEMPT}\n" in recovery.script("restore-etcd")


def test_the_images_are_imported_while_the_backup_is_restored(recovery, masters, staged):
    machine = recovery.run(masters.build_recovery_master, staged)
    assert recovery.waits_for_images() == [False]
    prints(recovery, "restore-etcd", revision=100, live_keys=40)
    recovery.run(masters.restore_backup, staged.model_copy(update={"machine": machine}))
    assert recovery.waits_for_images() == [False, True]


def test_a_failed_import_fails_the_last_stage_before_the_old_masters_stop(recovery, masters, built):
    prints(recovery, "restore-etcd", revision=100, live_keys=40)
    recovery.cloud.machines.failing = {"install-package"}
    with pytest.raises(PermanentError, match="install-package on i-new"):
        recovery.run(masters.restore_backup, built)
    assert recovery.store("c1").index().entries == (built.backup,)


# --- started and cleaned --------------------------------------------------------------------------


def test_the_control_plane_starts_with_certificates_for_this_clusters_addresses(
    recovery: Recovery, masters: RecoveryMasters, built: RecoverTask
) -> None:
    recovery.run(masters.start_restored_control_plane, built)
    script = recovery.script("prepare-restored")
    assert recovery.cloud.outputs["PublicEndpoint"] in script
    assert recovery.cloud.outputs["PrivateEndpoint"] in script


def test_the_pod_network_starts_with_the_private_api_server(recovery, masters, built):
    recovery.run(masters.start_restored_control_plane, built)
    assert "WDRIP_SECONDS=0\n" in recovery.script("configure-pod-network")


@pytest.mark.parametrize("failing", ["configure-pod-network", "forward-api-service"])
def test_kubeadm_init_begins_the_pod_network_but_leaves_its_errors_to_the_next_step(recovery, built, failing):
    clients = recovery.cloud.clients()
    task = InitTask(
        record=recovery.record, machine=built.machine, outputs=read_outputs(clients, recovery.record)
    )
    recovery.cloud.machines.failing.add(failing)
    recovery.run(Bootstrap(clients).init_control_plane, task)
    assert recovery.script(failing)


@pytest.fixture
def nodes(recovery: Recovery, built: RecoverTask) -> dict[str, str]:
    """Restored Nodes by instance id: the new master, an old one and a worker. One more is not wdrip's."""
    recovery.add("i-old", names.ROLE_RETIRED, "Stopped", recovery=ATTEMPT)
    recovery.add("i-w", names.ROLE_WORKER)
    machines = recovery.cloud.machines.machines.values()
    found = {
        machine.instance_id: names.node_name(machine.private_ip, machine.instance_id) for machine in machines
    }
    listed = [*found.values(), "virtual-kubelet"]
    recovery.cloud.machines.outputs["list-nodes"] = "".join(f"wdrip-node {name}\n" for name in listed)
    return found


def test_in_place_the_workers_nodes_stay(
    recovery: Recovery, masters: RecoveryMasters, built: RecoverTask, nodes: dict[str, str]
) -> None:
    assert recovery.run(masters.remove_stale_nodes, built) == ()
    script = recovery.script("clean-after-restore")
    assert f"WDRIP_STOPPED={nodes['i-old']}\n" in script
    assert "WDRIP_ALL_OTHERS=no\n" in script


def test_in_place_the_node_of_a_worker_without_tags_stays(
    recovery: Recovery, masters: RecoveryMasters, built: RecoverTask, nodes: dict[str, str]
) -> None:
    machines = recovery.cloud.machines.machines
    machines["i-w"] = replace(machines["i-w"], tags={})
    assert recovery.run(masters.remove_stale_nodes, built) == ()
    del machines["i-w"]
    assert recovery.run(masters.remove_stale_nodes, built) == (nodes["i-w"],)


def test_in_place_no_node_is_deleted_if_ecs_does_not_respond(
    recovery: Recovery,
    masters: RecoveryMasters,
    built: RecoverTask,
    nodes: dict[str, str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def away(**_: object) -> None:
        raise TemporaryError("ECS does not answer")

    monkeypatch.setattr(recovery.cloud.machines, "instances", away)
    assert recovery.run(masters.remove_stale_nodes, built) == ()


def test_onto_another_cluster_all_other_nodes_are_deleted(
    recovery: Recovery, masters: RecoveryMasters, built: RecoverTask, nodes: dict[str, str]
) -> None:
    transfer = built.model_copy(update={"plan": recovery.task(recovery.back_up(of=recovery.old)).plan})
    assert recovery.run(masters.remove_stale_nodes, transfer) == ()
    assert "WDRIP_ALL_OTHERS=yes\n" in recovery.script("clean-after-restore")


@pytest.mark.parametrize("in_place", [True, False])
def test_a_thousand_stale_nodes_fit_into_commands(
    recovery: Recovery, masters: RecoveryMasters, built: RecoverTask, in_place: bool
) -> None:
    gone = [
        names.node_name(f"192.168.{n // 250}.{n % 250}", f"i-bp12a2wcmbrd4383{n:04}") for n in range(1000)
    ]
    recovery.cloud.machines.outputs["list-nodes"] = "".join(f"wdrip-node {name}\n" for name in gone)
    if not in_place:
        built = built.model_copy(update={"plan": recovery.task(recovery.back_up(of=recovery.old)).plan})
    assert recovery.run(masters.remove_stale_nodes, built) == (tuple(sorted(gone)) if in_place else ())
