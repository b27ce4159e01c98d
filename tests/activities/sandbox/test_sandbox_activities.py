"""A sandbox's machine belongs to no role, bad input buys none, and its backup is held."""

import io
import tarfile
from dataclasses import replace
from datetime import UTC, datetime
from unittest.mock import Mock

import pytest

from activities.backup.retention import apply_retention
from activities.delete.teardown import CloudResources
from activities.machine.lookup import machines_in_service
from activities.recovery.old_machines import OldMachines
from activities.sandbox.backups import SandboxBackups
from activities.sandbox.drills import FullDrillStages
from activities.sandbox.dumps import SandboxDumps
from activities.sandbox.machines import SandboxMachines
from activities.sandbox.tasks import ChooseTask, DrillStageTask, Leftovers, OpenTask, SandboxTask
from tests.activities.indexed import add_to_index
from tests.activities.recovery.recoveries import NEWEST, OLD, OLDER, Recovery, secrets_of
from tests.activities.scripted import ZONES
from tests.wdrip.security.generations import bundle_when
from tests.world.stocked import PACKAGE
from wdrip import names
from wdrip.clients.errors import QuotaExceededError
from wdrip.errors import InvalidInput
from wdrip.models.backup.index import Quality
from wdrip.models.cluster.record import Phase
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.models.recovery.plan import Stage
from wdrip.models.sandbox.dump import DumpRequest
from wdrip.models.sandbox.machine import MACHINE_LIFETIME, Purpose
from wdrip.nodes.api_server import ENCRYPTION_FILE
from wdrip.nodes.secret_files import BACKUP_KEY_FILE, BACKUP_KEYS_FILE
from wdrip.security.machine_files import sandbox_archive
from wdrip.store.sandboxes import SandboxStore

NOW = datetime.now(UTC)


def choose(recovery: Recovery, **fields):
    key = add_to_index(recovery.cloud, recovery.record)
    request = DumpRequest(**{"cluster": key.name, "uid": key.uid, "provider": key.provider, **fields})
    backups = SandboxBackups(recovery.cloud.clients())
    return recovery.run(backups.choose_sandbox_backup, ChooseTask(request=request, token="t"))


def task(recovery: Recovery) -> SandboxTask:
    key = add_to_index(recovery.cloud, recovery.record)
    return SandboxTask(cluster=key, purpose=Purpose.OBJECTS, token="t", since=NOW)


def launch(recovery: Recovery):
    return recovery.run(SandboxMachines(recovery.cloud.clients()).launch_sandbox, task(recovery))


def listed(recovery: Recovery, now: datetime = NOW) -> list[str]:
    store = SandboxStore(recovery.cloud.bucket(""), recovery.record.name, recovery.record.uid)
    return [machine.instance_id for machine in store.machines(now)]


def test_the_machine_has_no_ram_role_a_deadline_and_is_listed_until_it_is_gone(recovery, monkeypatch):
    asked, run_instance = [], recovery.cloud.machines.run_instance
    monkeypatch.setattr(
        recovery.cloud.machines,
        "run_instance",
        lambda **wanted: asked.append(wanted) or run_instance(**wanted),
    )
    machine = launch(recovery)

    assert launch(recovery) == machine
    assert (asked[0]["role_name"], asked[0]["release_at"]) == ("", NOW + MACHINE_LIFETIME)
    assert listed(recovery) == [machine.instance_id]
    assert listed(recovery, NOW + MACHINE_LIFETIME) == []

    master = recovery.add("i-master", names.ROLE_MASTER)
    recovery.run(SandboxMachines(recovery.cloud.clients()).release_sandbox, task(recovery))
    assert list(recovery.cloud.machines.machines) == [master.instance_id]
    assert listed(recovery) == []


def test_a_new_sandbox_deletes_the_machine_of_a_terminated_one_but_not_a_drills(recovery):
    launch_sandbox = SandboxMachines(recovery.cloud.clients()).launch_sandbox
    recovery.run(launch_sandbox, task(recovery).model_copy(update={"token": "terminated"}))
    drill = recovery.run(
        launch_sandbox, task(recovery).model_copy(update={"token": "d", "purpose": Purpose.DRILL})
    )
    new = launch(recovery)
    assert set(recovery.cloud.machines.machines) == {drill.instance_id, new.instance_id}


def test_reconciliation_and_recovery_ignore_the_machine_and_a_delete_removes_it(recovery):
    clients, sandbox = recovery.cloud.clients(), launch(recovery).instance_id
    assert machines_in_service(clients.ecs(""), recovery.record) == ()

    recovery.add("i-old", names.ROLE_MASTER)
    stage = recovery.task(recovery.back_up(), recovery.add("i-new", names.ROLE_COMING))
    assert recovery.run(OldMachines(clients).stop_old_machines, stage) == ("i-old",)
    assert recovery.machine("i-old") == (names.ROLE_RETIRED, "Stopped")
    assert recovery.machine(sandbox) == (names.ROLE_COMING, "Running")

    recovery.run(CloudResources(clients).delete_machines, recovery.record)
    assert recovery.cloud.machines.machines == {}


def test_a_delete_that_begins_during_the_launch_fails_it(recovery, monkeypatch):
    run_instance = recovery.cloud.machines.run_instance

    def run_during_delete(**wanted):
        add_to_index(recovery.cloud, recovery.record.model_copy(update={"phase": Phase.DELETING}))
        return run_instance(**wanted)

    monkeypatch.setattr(recovery.cloud.machines, "run_instance", run_during_delete)
    with pytest.raises(InvalidInput, match="is Deleting"):
        launch(recovery)


def test_every_zone_is_tried_before_no_stock_is_reported(recovery):
    zones = recovery.record.config.iaas.all_zones
    recovery.cloud.machines.sold_out = {("ecs.c6.xlarge", zone) for zone in ZONES}
    with pytest.raises(InvalidInput, match=r"needs a machine of type ecs\.c6\.xlarge"):
        launch(recovery)
    recovery.cloud.machines.sold_out.remove(("ecs.c6.xlarge", zones[-1]))
    assert launch(recovery).zone_id == zones[-1]


def test_retention_spares_the_backup_until_the_sandbox_lets_go(recovery):
    recovery.back_up(OLDER)
    recovery.back_up(NEWEST)
    choose(recovery, date=OLDER)
    config = recovery.record.config.model_copy(update={"backup": BackupPolicy(keep=1)})
    record, store = (
        recovery.record.model_copy(update={"config": config}),
        recovery.store(recovery.record.name),
    )
    assert apply_retention(store, record).removed == ()

    leftovers = Leftovers(provider=record.provider, token="t", held=((record.name, OLDER),))
    recovery.run(SandboxBackups(recovery.cloud.clients()).remove_sandbox_leftovers, leftovers)
    assert apply_retention(store, record).removed == (OLDER,)


def test_a_deleted_clusters_backup_opens_in_another_clusters_network(recovery):
    recovery.back_up(of=recovery.old)
    assert choose(recovery, source=OLD).entry.name == OLD
    with pytest.raises(InvalidInput, match="no cluster old to host the sandbox"):
        choose(recovery, cluster=OLD)


@pytest.mark.parametrize(
    ("missing", "fields", "message"),
    [
        (PACKAGE.key, {}, r"Kubernetes 1\.20\.2, whose package is not in the bucket; upload it: wdrip build"),
        (names.backup_key("c1", NEWEST), {}, f"missing from the bucket; the next good backup is {OLDER}"),
        ("", {"namespace": "Shop; ls"}, "is not the name of a namespace"),
        ("", {"exclude": ("a b",)}, "is not a resource"),
        ("", {"uid": "another"}, "does not match the cluster"),
    ],
)
def test_bad_input_is_found_without_a_machine_or_a_hold(recovery, missing, fields, message):
    recovery.back_up(OLDER)
    recovery.back_up(NEWEST)
    recovery.objects.pop(missing, None)
    with pytest.raises(InvalidInput, match=message):
        choose(recovery, **fields)
    assert [key for key in recovery.objects if "/hold" in key] == []


def test_a_backup_that_the_machine_rejects_is_marked_as_bad(recovery):
    recovery.back_up(OLDER)
    recovery.back_up(NEWEST)
    recovery.cloud.machines.outputs["open-backup"] = "wdrip-rejected its sha256 is not the one of the index"
    opening = OpenTask(cluster=task(recovery).cluster, machine=launch(recovery), backup=choose(recovery))
    with pytest.raises(InvalidInput, match=f"is bad: its sha256 .*--backup {OLDER}"):
        recovery.run(SandboxDumps(recovery.cloud.clients()).open_backup, opening)
    assert recovery.store("c1").index().find_entry(NEWEST).quality is Quality.BAD


def test_the_machine_gets_only_the_keys_that_read_the_backup():
    archive = sandbox_archive(replace(secrets_of("c1"), secretbox_key="a2V5"))
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        assert files.getnames() == ["etc/wdrip/backup.key", "etc/kubernetes/pki/encryption-config.yaml"]


def test_a_failed_script_is_a_drills_finding_and_a_refusal_of_the_cloud_is_not(recovery, monkeypatch):
    recovery.back_up()
    stage = DrillStageTask(
        cluster=task(recovery).cluster,
        machine=launch(recovery),
        backup=choose(recovery),
        stage=Stage.START_CONTROL_PLANE,
    )
    run_stage = FullDrillStages(recovery.cloud.clients()).run_drill_stage
    recovery.cloud.machines.failing.add("prepare-restored")
    assert "it broke" in recovery.run(run_stage, stage).failure

    monkeypatch.setattr(recovery.cloud.machines, "run_command", Mock(side_effect=QuotaExceededError("quota")))
    with pytest.raises(QuotaExceededError):
        recovery.run(run_stage, stage)


def test_the_keys_for_a_sandbox_belong_to_the_cluster_that_runs_its_machine(recovery, monkeypatch):
    recovery.back_up()
    opening = OpenTask(cluster=task(recovery).cluster, machine=launch(recovery), backup=choose(recovery))
    of_another_cluster = recovery.record.model_copy(update={"uid": "another"})
    monkeypatch.setattr("activities.sandbox.dumps.read_backup_record", lambda *_: of_another_cluster)
    monkeypatch.setattr(recovery.cloud.oss, "delete", delete := Mock())

    recovery.run(SandboxDumps(recovery.cloud.clients()).open_backup, opening)

    (key,) = (call.args[0] for call in delete.call_args_list if call.args[0].endswith(".cms"))
    assert key.startswith(f"{names.TRANSIT_PREFIX}{opening.cluster.uid}-")


def test_a_sandbox_reads_with_all_keys_and_encrypts_with_the_present_one(recovery, monkeypatch):
    old, new, own = bundle_when("original"), bundle_when("completed"), names.secrets_key("c1")
    recovery.back_up()
    recovery.objects[names.backup_secrets_key("c1", NEWEST)] = recovery.sealed(old, own)
    recovery.objects[own] = recovery.sealed(new, own)
    monkeypatch.setattr("activities.sandbox.dumps.send_keys", send := Mock())
    opening = OpenTask(cluster=task(recovery).cluster, machine=launch(recovery), backup=choose(recovery))

    recovery.run(SandboxDumps(recovery.cloud.clients()).open_backup, opening)

    with tarfile.open(fileobj=io.BytesIO(send.call_args.args[-1])) as archive:
        files = {member.name: archive.extractfile(member).read().decode() for member in archive}
    assert files[BACKUP_KEY_FILE].strip() == new.backup_key
    assert old.backup_key in files[BACKUP_KEYS_FILE]
    assert all(keys.secretbox_key in files[ENCRYPTION_FILE] for keys in (old, new))
