"""What a rehearsal's two versions start with, and what is refused before a machine is bought."""

import base64
import gzip
import os

import pytest
import yaml

from activities.change import rehearsal as rehearsals
from activities.change.rehearsal import read_settings
from activities.machine.bootstrap import image_repository
from activities.sandbox.tasks import ChosenBackup, RehearsalTask
from tests.activities.indexed import add_to_index
from tests.activities.scripted import ScriptedApi
from tests.wdrip.backup_entries import entry
from tests.world.examples import CONFIG, with_version
from tests.world.stocked import PACKAGE
from wdrip.errors import InvalidInput
from wdrip.models.change.rehearsal import RehearsalRequest
from wdrip.models.change_state.template import Template
from wdrip.models.cluster.record import MachineRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.nodes.change_operations import INVENTORY_PAGE

FOLDER = "etc/wdrip/rehearsal"
GATE = {"name": "feature-gates", "value": "SidecarContainers=true"}
BY_HAND = {"name": "profiling", "value": "false"}


def package(kubernetes, coredns):
    versions = PACKAGE.versions.model_copy(update={"kubernetes": kubernetes, "coredns": coredns})
    return PACKAGE.model_copy(update={"versions": versions, "key": kubernetes})


OLD, NEW = package("1.36.8", "1.14.2"), package("1.37.3", "1.14.6")


def configure(extra=""):
    return ClusterConfig.from_yaml(
        with_version(CONFIG.format(name="c1", region="cn-hangzhou"), "1.37.3", extra)
    )


@pytest.fixture
def running(recovery):
    config = configure("  apiServer: {extraArgs: {feature-gates: SidecarContainers=true}}\n")
    return recovery.record.with_template(Template(config=config, software=OLD))


def rehearsal(record, config=None):
    return RehearsalTask(
        cluster=record.key,
        machine=MachineRecord(instance_id="i-9", private_ip="192.168.0.9", zone_id="k", role="coming"),
        backup=ChosenBackup(entry=entry("20211002-1024"), package=OLD),
        request=RehearsalRequest(
            cluster=record.name, reason="", package=NEW, config=config, **dict(record.ref())
        ),
    )


def read_cluster_configuration(files, side):
    return list(yaml.safe_load_all(files[f"{FOLDER}/{side}/kubeadm.yaml"]))[1]


def test_the_new_version_gets_what_the_upgrade_would_write_and_users_edits(running):
    api = ScriptedApi()
    api.system["configmaps"]["kubeadm-config"]["data"]["ClusterConfiguration"] += (
        f"\napiServer: {{extraArgs: {[GATE, BY_HAND]}}}"
    )
    files = read_settings(api, running, rehearsal(running, configure()))

    old, new = (read_cluster_configuration(files, side) for side in ("old", "new"))
    assert (old["kubernetesVersion"], old["apiServer"]["extraArgs"]) == ("v1.36.8", [GATE, BY_HAND])
    assert (new["kubernetesVersion"], new["apiServer"]["extraArgs"]) == ("v1.37.3", [BY_HAND])


def test_a_missing_config_map_is_rehearsed_as_its_repair_would_write_it(running):
    files = read_settings(ScriptedApi(system={}), running, rehearsal(running))
    assert read_cluster_configuration(files, "new")["apiServer"]["extraArgs"] == [GATE]
    assert "maxPods" in files[f"{FOLDER}/new/kubelet.yaml"]


def test_a_pool_cannot_give_the_sandboxs_kubelet_a_forbidden_flag(running):
    arguments = {"pod-manifest-path": "/etc", "max-pods": "5\n--root-dir=/"}
    pools = {"a": {"spec": {"kubeletArguments": arguments}}, "b": {}}
    api = ScriptedApi(pools={name: {"metadata": {"name": name}, **pool} for name, pool in pools.items()})
    files = read_settings(api, running, rehearsal(running))
    assert {name: text for name, text in files.items() if "/pools/" in name} == {
        f"{FOLDER}/pools/a": "--max-pods=5 --root-dir=/"
    }


@pytest.mark.parametrize(("tag", "rehearsed"), [("v1.14.2", True), ("with-own-plugin", False), ("", False)])
def test_coredns_is_rehearsed_only_if_the_upgrade_changes_its_image(running, tag, rehearsed):
    api = ScriptedApi()
    api.system["configmaps"]["coredns"] = {"data": {"Corefile": ".:53 {}"}}
    if tag:
        pod = {"spec": {"containers": [{"image": f"{image_repository(running.config)}/coredns:{tag}"}]}}
        api.system["deployments"] = {"coredns": {"spec": {"template": pod}}}
    assert (f"{FOLDER}/coredns/Corefile" in read_settings(api, running, rehearsal(running))) is rehearsed


def test_a_package_that_is_not_in_the_bucket_is_refused(recovery, running):
    add_to_index(recovery.cloud, running)
    check = rehearsals.Rehearsals(recovery.cloud.clients()).check_rehearsal
    with pytest.raises(InvalidInput, match=r"wdrip build --upload --kubernetes 1\.37\.3"):
        recovery.run(check, rehearsal(running).request)


def test_an_inventory_of_many_crds_arrives_whole(running, monkeypatch):
    names = [os.urandom(20).hex() for _ in range(1000)]
    encoded = base64.b64encode(
        gzip.compress("".join(f"crd {name} None\n" for name in names).encode())
    ).decode()
    pages = [encoded[start : start + INVENTORY_PAGE] for start in range(0, len(encoded) + 1, INVENTORY_PAGE)]
    outputs = iter(["done", *(f"wdrip-inventory {page}.\n" for page in pages)])
    monkeypatch.setattr(rehearsals, "run_operation", lambda *_: next(outputs))

    assert len(pages) > 1
    assert list(rehearsals._take_inventory(None, rehearsal(running), "new", NEW).conversions) == names
