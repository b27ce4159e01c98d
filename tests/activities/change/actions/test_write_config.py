"""What joining machines download: wdrip's own fields change, and users' edits stay."""

import io
import tarfile
from dataclasses import replace

import pytest
import yaml

from activities.change.actions import control_plane as module
from activities.change.actions.control_plane import (
    desired_cluster_configuration,
    desired_kubelet_configuration,
    render_shared,
    write_config,
)
from activities.machine import bootstrap
from activities.tasks import HandoverTask
from tests.activities.change.actions.changes import (
    AUDIT_POLICY,
    NEW,
    OLD,
    UPGRADE,
    given_up,
    running,
    writing,
)
from tests.activities.recovery.recoveries import secrets_of
from tests.advice.follow import find_arguments
from tests.world.networks import config_with
from wdrip import names
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.change_state.template import Template, Transition
from wdrip.nodes.api_server import ENCRYPTION_FILE
from wdrip.nodes.kubeadm import dump_yaml
from wdrip.store.keys.master_key import ensure_key
from wdrip.store.keys.package_hashes import package_hash, sign_package

SECRETS = names.secrets_key("c1")
READS = Template(transition=Transition(reads_encrypted=True))


def arguments(document, component="apiServer"):
    return [(argument["name"], argument["value"]) for argument in document[component].get("extraArgs", ())]


def configured(**kubernetes):
    return Template(config=config_with(kubernetes=kubernetes))


def test_version_and_coredns_are_upgraded_and_rolled_back_when_the_upgrade_stops(record):
    before = running(record)
    raised = desired_cluster_configuration(writing(before, UPGRADE), render_shared(before)[0])
    assert (raised["kubernetesVersion"], raised["dns"]) == ("v1.37.3", {"imageTag": "v1.14.6"})
    lowered = desired_cluster_configuration(given_up(before, UPGRADE), raised)
    assert lowered == render_shared(before)[0] | {"dns": {"imageTag": "v1.14.2"}}


@pytest.mark.parametrize("dns", [{"imageTag": "v9"}, {"imageRepository": "mine.test", "imageTag": "v1.14.2"}])
def test_coredns_that_a_user_chose_stays(record, dns):
    before = running(record)
    live = render_shared(before)[0] | {"dns": dns}
    assert desired_cluster_configuration(writing(before, UPGRADE), live)["dns"] == dns


def test_configuration_that_an_old_kubeadm_stored_is_migrated(record):
    live = {
        "apiVersion": "kubeadm.k8s.io/v1beta3",
        "kind": "ClusterConfiguration",
        "apiServer": {"extraArgs": {"v": "2"}, "timeoutForControlPlane": "4m0s"},
        "scheduler": None,
    }
    migrated = desired_cluster_configuration(writing(running(record), UPGRADE), live)
    assert migrated["apiVersion"] == "kubeadm.k8s.io/v1beta4"
    assert migrated["apiServer"] == {"extraArgs": [{"name": "v", "value": "2"}]}


def test_old_version_keeps_its_format(record):
    template = configured(apiServer={"extraArgs": {"v": "2"}})
    changed = desired_cluster_configuration(writing(record, template), render_shared(record)[0])
    assert (changed["apiVersion"], changed["apiServer"]["extraArgs"]) == (
        "kubeadm.k8s.io/v1beta2",
        {"v": "2"},
    )


def test_only_arguments_that_the_change_concerns_are_written_and_rolled_back(record):
    before = running(record, kubernetes={"apiServer": {"extraArgs": {"same": "1", "gone": "1", "set": "1"}}})
    live = render_shared(before)[0]
    edited = [("same", "edited"), ("gone", "1"), ("set", "1"), ("mine", "a"), ("mine", "b")]
    live["apiServer"]["extraArgs"] = [{"name": name, "value": value} for name, value in edited]
    template = configured(apiServer={"extraArgs": {"same": "1", "set": "2", "new": "1"}})

    changed = desired_cluster_configuration(writing(before, template), live)
    assert arguments(changed) == [
        ("same", "edited"),
        ("set", "2"),
        ("mine", "a"),
        ("mine", "b"),
        ("new", "1"),
    ]
    assert desired_cluster_configuration(writing(before, template), changed) == changed
    undone = desired_cluster_configuration(given_up(before, template), changed)
    assert sorted(arguments(undone)) == sorted(edited)


def test_names_and_volumes_change_beside_a_users(record):
    before = running(record, kubernetes={"auditPolicy": AUDIT_POLICY})
    before = before.with_template(Template(config=before.config.model_copy(update={"sans": ["old.test"]})))
    live = render_shared(before)[0]
    live["apiServer"]["certSANs"].append("mine.test")
    live["apiServer"]["extraVolumes"].append({"name": "mine"})
    template = Template(config=config_with().model_copy(update={"sans": ["new.test"]}))

    assert desired_cluster_configuration(writing(before, template), live)["apiServer"] == {
        "certSANs": ["192.168.0.75", "127.47.0.1", names.endpoint_name("c1"), "mine.test", "new.test"],
        "extraVolumes": [{"name": "mine"}],
    }


def test_kubelet_fields_change_at_any_depth_beside_a_users(record):
    before = running(record, kubernetes={"kubelet": {"maxPods": 50, "kubeReserved": {"cpu": "1"}}})
    live = render_shared(before)[1] | {"logging": {"format": "json"}, "nodeStatusUpdateFrequency": "9s"}
    changed = desired_kubelet_configuration(
        writing(before, configured(kubelet={"logging": {"verbosity": 0}})), live
    )
    del live["kubeReserved"]
    assert changed == live | {"maxPods": 110, "logging": {"format": "json", "verbosity": 0}}


def test_the_next_change_completes_the_eviction_thresholds_that_an_earlier_release_wrote(record):
    own = {"evictionHard": {"memory.available": "500Mi"}}
    before = running(record, kubernetes={"kubelet": own})
    written = desired_kubelet_configuration(before, render_shared(before)[1] | own)["evictionHard"]
    assert (written["memory.available"], written["nodefs.available"]) == ("500Mi", "10%")


def test_new_token_issuer_is_accepted_before_it_signs_and_the_old_one_afterwards(record):
    before, old, new = running(record), "https://kubernetes.default.svc.cluster.domain", "https://id.test"
    accepting = writing(before, Template(transition=Transition(accepted_issuers=[new])))
    first = desired_cluster_configuration(accepting, render_shared(before)[0])
    assert arguments(first) == [("service-account-issuer", old), ("service-account-issuer", new)]

    config = config_with(kubernetes={"apiServer": {"extraArgs": {"service-account-issuer": new}}})
    signing = writing(accepting, Template(config=config, transition=Transition(accepted_issuers=[old, new])))
    assert arguments(desired_cluster_configuration(signing, first)) == arguments(first)[::-1]


@pytest.fixture
def write(cluster, monkeypatch):
    """Runs the action. test_real_api.py covers the bindings."""
    monkeypatch.setattr(module, "_add_missing_bindings", lambda *_: None)
    ensure_key(cluster.cloud.provider(""), cluster.cloud.bucket(""))
    maps, (masters, kubelets) = cluster.cloud.api.system["configmaps"], render_shared(cluster.record)
    maps["kubeadm-config"]["data"] = {"ClusterConfiguration": dump_yaml(masters)}
    maps["kubelet-config"]["data"] = {"kubelet": dump_yaml(kubelets)}
    return lambda template: cluster.run(write_config, cluster.cloud, writing(cluster.record, template))


def test_only_the_config_map_that_differs_is_written_and_only_once(cluster, write):
    assert write(UPGRADE) == write(UPGRADE) == []
    assert [change[2] for change in cluster.cloud.api.changes] == ["kubeadm-config"]


def test_write_that_is_undone_fails(cluster, write, monkeypatch):
    monkeypatch.setattr(cluster.cloud.api, "change_system_object", lambda *_: None)
    with pytest.raises(PermanentError, match="reverted the update of ConfigMap kube-system/kubeadm-config"):
        write(UPGRADE)


def test_damaged_config_map_is_left_to_its_repair_and_a_misshapen_one_is_named(cluster, write):
    data = cluster.cloud.api.system["configmaps"]["kubeadm-config"]["data"]
    data["ClusterConfiguration"] = "{"
    assert "kubeadm-config is missing or damaged" in write(UPGRADE)[0]
    data["ClusterConfiguration"] = "{kind: ClusterConfiguration, apiServer: {extraArgs: [v]}}"
    with pytest.raises(PermanentError, match="kubeadm-config has a field of the wrong shape") as refusal:
        write(UPGRADE)
    assert cluster.cloud.api.changes == []

    _, kind, name, *namespace = find_arguments(str(refusal.value), "kubectl edit")
    assert namespace == ["--namespace", "kube-system"]
    edited = cluster.cloud.api.system[f"{kind}s"][name]["data"]
    edited["ClusterConfiguration"] = edited["ClusterConfiguration"].replace("[v]", "[{name: v, value: '4'}]")
    assert write(UPGRADE) == []
    written = yaml.safe_load(cluster.cloud.api.system["configmaps"][name]["data"]["ClusterConfiguration"])
    assert written["kubernetesVersion"] == "v1.37.3"
    assert {"name": "v", "value": "4"} in written["apiServer"]["extraArgs"]


def test_masters_can_decrypt_before_any_encrypts_and_all_get_one_key(cluster, write, machine, monkeypatch):
    sent = []
    monkeypatch.setattr(bootstrap, "send_secrets", lambda _clients, _task, archive, _: sent.append(archive))

    def providers(template):
        write(template)
        task = HandoverTask(record=cluster.record.with_template(template), machine=machine, certificate="")
        bootstrap.hand_over_secrets(cluster.cloud, task)
        with tarfile.open(fileobj=io.BytesIO(sent[-1])) as archive:
            return yaml.safe_load(archive.extractfile(ENCRYPTION_FILE))["resources"][0]["providers"]

    reading = providers(READS)
    assert [next(iter(provider)) for provider in reading] == ["identity", "secretbox"]
    assert "encryption-provider-config" in str(cluster.cloud.api.system["configmaps"]["kubeadm-config"])
    assert providers(configured(encryptSecrets=True)) == reading[::-1]
    assert cluster.opened(SECRETS).cluster_ca == secrets_of("c1").cluster_ca


def test_new_package_is_pinned_only_if_it_is_signed(cluster, write):
    cluster.objects[SECRETS] = cluster.sealed(
        replace(secrets_of("c1"), packages=(package_hash(OLD),)), SECRETS
    )
    with pytest.raises(InvalidInput, match="may be forged"):
        write(UPGRADE)
    assert cluster.cloud.api.changes == []
    sign_package(cluster.cloud.provider(""), cluster.cloud.bucket(""), NEW)
    write(UPGRADE)
    assert cluster.opened(SECRETS).packages == (package_hash(OLD), package_hash(NEW))
