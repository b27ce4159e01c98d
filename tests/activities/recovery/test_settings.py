"""A recovered cluster has the settings that its data depends on, and can read its Secrets."""

import base64
import io
import tarfile
from collections.abc import Mapping

import pytest
import yaml

from activities.create.first_master import kubeadm_input
from activities.recovery.identity import RecoveryIdentity
from activities.runtime.stage_activity import read_stage
from activities.tasks import RecoverTask
from starters.view.offers import describe_plan
from tests.activities.recovery.backups import STAGED, back_up, task_of, with_kubernetes
from tests.activities.recovery.offers import make_advised_offer, make_offer
from tests.activities.recovery.recoveries import OLD, Recovery
from tests.wdrip.planning.change.clusters import edit
from wdrip import names
from wdrip.errors import PermanentError
from wdrip.models.cluster.record import MachineRecord
from wdrip.nodes.kubeadm import init_config
from wdrip.security.bundle import SecretsBundle
from wdrip.security.machine_files import master_archive

MACHINE = MachineRecord(instance_id="i-1", private_ip="192.168.0.7", zone_id="z", role=names.ROLE_MASTER)


def api_server_of(recovery: Recovery, task: RecoverTask) -> Mapping[str, str]:
    """The arguments that kubeadm gives the new master's API server."""
    record = read_stage(recovery.cloud.clients(), task).record
    documents = yaml.safe_load_all(init_config(kubeadm_input(record.config, "v1.30.0", MACHINE, ())))
    cluster = next(document for document in documents if document["kind"] == "ClusterConfiguration")
    return cluster["apiServer"].get("extraArgs", {})


def files_of(bundle: SecretsBundle) -> dict[str, bytes]:
    with tarfile.open(fileobj=io.BytesIO(master_archive(bundle, "n", "192.168.0.7"))) as archive:
        return {f"/{item.name}": archive.extractfile(item).read() for item in archive}


@pytest.mark.parametrize("in_place", [True, False])
@pytest.mark.parametrize("new", [True, False])
@pytest.mark.parametrize("old", [True, False])
def test_secrets_are_encrypted_if_the_backup_or_the_target_has_it(
    recovery: Recovery, old: bool, new: bool, in_place: bool
) -> None:
    # The record beside the backup says the opposite of its secrets, which decide.
    source = with_kubernetes(recovery.record if in_place else recovery.old, encryptSecrets=not old)
    at_backup = back_up(recovery, source, encrypted=old)
    recovery.record = with_kubernetes(recovery.record, encryptSecrets=new)
    plan = make_offer(recovery, "" if in_place else OLD)
    task = task_of(recovery, plan)
    recovery.run(RecoveryIdentity(recovery.cloud.clients()).stage_identity, task)
    files = files_of(recovery.opened(STAGED))
    path = api_server_of(recovery, task).get("encryption-provider-config")
    assert plan.apply_settings(recovery.record).config.kubernetes.encrypt_secrets == (old or new)
    assert ("kubernetes.encryptSecrets" in describe_plan(plan)) == (old != new)
    follow_up = [stage.kind for stage in plan.settings.follow_up] if plan.settings else []
    assert ("RewriteSecrets" in follow_up) == (new and not old)
    if not old and not new:
        assert path is None
        assert not any(b"EncryptionConfiguration" in file for file in files.values())
        return
    (resource,) = yaml.safe_load(files[path])["resources"]
    secretbox, identity = resource["providers"]
    assert (resource["resources"], identity) == (["secrets"], {"identity": {}})
    key = secretbox["secretbox"]["keys"][0]["secret"]
    assert len(base64.b64decode(key)) == 32
    assert not old or key == at_backup.secretbox_key
    assert key not in task.model_dump_json()


@pytest.mark.parametrize("in_place", [True, False])
def test_a_backup_whose_configuration_has_mistakes_is_recovered(recovery: Recovery, in_place: bool) -> None:
    source = recovery.record if in_place else recovery.old
    document = source.config.model_dump(mode="json")
    window = {"schedule": "0 2 * * 6", "timeZone": "Etc/GMT+8"}
    mistakes = {"iaas.workerCount": 5, "sans": ["10.0.0.256"], "maintenanceWindows": [window]}
    edit(document, mistakes | {"kubernetes.apiServer.extraArgs": {"api-audiences": "a\uff0cb"}})
    source = source.model_copy(update={"config": source.config.model_validate(document)})
    recovery.record = source if in_place else recovery.record
    back_up(recovery, source, encrypted=False)

    plan = make_offer(recovery, "" if in_place else OLD)
    task = task_of(recovery, plan)
    recovery.run(RecoveryIdentity(recovery.cloud.clients()).stage_identity, task)
    assert api_server_of(recovery, task)["api-audiences"] == "a\uff0cb"
    assert plan.apply_settings(recovery.record).config.sans == recovery.record.config.sans


def test_plan_without_the_encryption_setting_builds_nothing(recovery: Recovery) -> None:
    at_backup = back_up(recovery, recovery.old, encrypted=True)
    plan, stage_identity = (
        make_offer(recovery, OLD),
        RecoveryIdentity(recovery.cloud.clients()).stage_identity,
    )
    of_earlier_version = plan.model_copy(update={"settings": None})
    with pytest.raises(PermanentError, match="encrypted at rest") as failure:
        recovery.run(stage_identity, task_of(recovery, of_earlier_version))
    assert STAGED not in recovery.objects

    advised = make_advised_offer(recovery, str(failure.value))
    recovery.run(stage_identity, task_of(recovery, advised))
    assert advised.is_equivalent_to(plan)
    assert recovery.opened(STAGED).secretbox_key == at_backup.secretbox_key


def test_the_new_master_has_the_arguments_that_the_data_depends_on(recovery: Recovery) -> None:
    old = {"service-account-issuer": "https://old.example", "service-node-port-range": "1000-2000", "v": "4"}
    oidc = {"issuerUrl": "https://login.example", "clientId": "kube"}
    back_up(recovery, with_kubernetes(recovery.old, apiServer={"extraArgs": old}, oidc=oidc))
    new = {"api-audiences": "new", "max-requests-inflight": "800"}
    recovery.record = with_kubernetes(recovery.record, apiServer={"extraArgs": new})
    plan = make_offer(recovery, OLD)
    assert api_server_of(recovery, task_of(recovery, plan)) == {
        "service-account-issuer": "https://old.example",
        "service-node-port-range": "1000-2000",
        "oidc-issuer-url": "https://login.example",
        "oidc-client-id": "kube",
        "oidc-username-claim": "sub",
        "max-requests-inflight": "800",
    }
    arguments = "kubernetes.apiServer.extraArgs"
    assert {
        f"{arguments}.api-audiences: not set at the backup, new now; the backup's value applies",
        f"{arguments}.max-requests-inflight: not set at the backup, 800 now; the current value stays",
        f"{arguments}.v: 4 at the backup, not set now; the current value stays",
        "kubernetes.oidc.clientId: kube at the backup, not set now; the backup's value applies",
        "network.domain: old.domain at the backup, cluster.domain now; the backup's value applies",
    } <= set(describe_plan(plan).splitlines())


def test_a_plan_without_differences_leaves_the_settings_alone(recovery: Recovery) -> None:
    recovery.record = with_kubernetes(recovery.record, apiServer={"extraArgs": {"api-audiences": "a"}})
    back_up(recovery, recovery.record)
    plan = make_offer(recovery)
    assert (plan.settings, plan.differences) == (None, ())
