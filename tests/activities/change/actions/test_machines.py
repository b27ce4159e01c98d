"""Machines get the add-on images that they need, whether they already run or join later."""

import pytest

from activities.change.actions.machines import (
    configure_machines,
    distribute_images,
    distribute_policy_image,
    load_images,
)
from activities.machine import bootstrap
from activities.tasks import NodeTask
from tests.activities.change.actions.changes import (
    AFTER_STOP,
    NEW,
    OLD,
    OLDEST,
    UPGRADE,
    during,
    hold,
    running,
    writing,
)
from tests.activities.scripted import node_item
from tests.world.networks import config_with
from wdrip.errors import PermanentError
from wdrip.models.change_state.change import StageKind
from wdrip.models.change_state.template import Template
from wdrip.models.config.optional_addon import NETWORK_POLICY
from wdrip.models.package import AddonEntry, PackageIndex
from wdrip.names import PACKAGE_INDEX_KEY


def load(cluster):
    return cluster.run(load_images, cluster.cloud, during(cluster.record, (StageKind.LOAD_IMAGES, NEW)))


def install(cluster, record, machine, role):
    """Return the operations on a joining machine, each with its package and whether it brings kubeadm."""
    cluster.cloud.machines.commands.clear()
    machine = machine.model_copy(update={"role": role})
    cluster.run(bootstrap.install_package, cluster.cloud, NodeTask(record=record, machine=machine))
    return [
        (
            name,
            next(entry for entry in (OLDEST, OLD, NEW) if entry.sha256 in script),
            "WDRIP_KUBEADM=v1.37.3" in script,
        )
        for _, name, script in cluster.cloud.machines.commands
    ]


def test_every_joined_worker_gets_the_images_and_a_foreign_node_is_named(cluster):
    cluster.add("i-4", "worker")
    cluster.cloud.api.node_items["edge"] = node_item("edge")
    (note,) = load(cluster)
    assert note.endswith("did not get the add-on images: edge")
    assert sorted(cluster.operations()) == [(f"i-{number}", "load-images") for number in (2, 3)]
    assert "kube-proxy:v1.37.3 coredns:v1.14.6" in cluster.script("load-images")


def test_machines_without_the_images_are_named_and_the_others_get_them(cluster):
    cluster.cloud.machines.broken.add("i-2")
    cluster.cloud.machines.stop_instance("i-1", force=True)
    with pytest.raises(PermanentError, match=r"^2 of 3 machines .*: i-1: it is Stopp.*, i-2: .*it broke"):
        load(cluster)
    assert ("i-3", "load-images") in cluster.operations()


def test_held_machine_gets_the_images_if_it_can_and_fails_no_stage(cluster):
    hold(cluster.cloud, cluster.record, "i-2", "i-3")
    cluster.cloud.machines.broken.add("i-3")
    assert load(cluster) == ["held machines did not get the add-on images: i-3"]
    assert ("i-2", "load-images") in cluster.operations()


def test_master_must_have_the_images_only_when_the_add_ons_are_updated(cluster):
    cluster.cloud.machines.broken.add("i-1")
    assert load(cluster) == []
    assert ("i-1", "load-images") not in cluster.operations()
    with pytest.raises(PermanentError, match=r"^1 of 3 machines .*: i-1: .*it broke"):
        cluster.run(distribute_images, cluster.cloud, cluster.record, NEW)


def test_machine_that_is_released_meanwhile_is_no_failure(cluster, monkeypatch):
    def release(_clients, task, _package):
        del cluster.cloud.machines.machines[task.machine.instance_id]
        raise PermanentError("no such instance")

    monkeypatch.setattr(bootstrap, "load_images", release)
    monkeypatch.setattr("activities.change.actions.machines.PARALLEL_MACHINES", 1)
    assert load(cluster) == []


def test_worker_that_joins_during_an_upgrade_gets_the_old_kubelet_and_the_new_kubeadm(cluster, machine):
    record = writing(cluster.record, UPGRADE)
    assert install(cluster, record, machine, "worker") == [
        ("install-package", OLD, False),
        ("load-images", NEW, True),
    ]


def test_new_master_gets_the_old_images_unless_their_package_was_deleted(cluster, machine):
    record = writing(cluster.record, UPGRADE)
    expected = [("install-package", NEW, False), ("load-images", OLD, False)]
    assert install(cluster, record, machine, "master") == expected
    del cluster.objects[OLD.key]
    assert install(cluster, record, machine, "master") == expected[:1]


def test_new_master_gets_the_old_images_from_a_package_that_was_built_again(cluster, machine):
    rebuilt = OLD.model_copy(update={"key": "rebuilt.tar.gz"})
    cluster.objects[rebuilt.key] = cluster.objects.pop(OLD.key)
    cluster.objects[PACKAGE_INDEX_KEY] = PackageIndex(packages=[rebuilt]).model_dump_json().encode()
    assert install(cluster, writing(cluster.record, UPGRADE), machine, "master")[1:] == [
        ("load-images", OLD, False)
    ]


def test_machines_get_the_images_that_the_add_ons_run_while_workers_are_two_versions_behind(cluster, machine):
    record = during(cluster.record, (StageKind.WRITE_CONFIG, AFTER_STOP), (StageKind.ROLL_MASTERS, None))
    assert [entry for _, entry, _ in install(cluster, record, machine, "master")] == [NEW, OLDEST, OLD]
    assert [entry for _, entry, _ in install(cluster, record, machine, "worker")] == [OLDEST, NEW, OLD]


def test_machine_gets_the_new_images_once_the_others_have_them(cluster, machine):
    expected = [("install-package", OLD, False), ("load-images", NEW, False)]
    assert install(cluster, cluster.record, machine, "worker") == expected[:1]
    record = during(cluster.record, (StageKind.LOAD_IMAGES, NEW), (StageKind.BACK_UP, None))
    assert install(cluster, record, machine, "worker") == expected


def test_machines_get_the_policy_image_from_another_package_only_if_their_own_lacks_it(cluster, machine):
    record = running(cluster.record, addons={"networkPolicy": True})
    with pytest.raises(PermanentError, match=r"wdrip build --kubernetes 1\.36\.8 --upload"):
        install(cluster, record, machine, "worker")
    source = NEW.model_copy(update={"has_policy_image": True})
    cluster.objects[PACKAGE_INDEX_KEY] = PackageIndex(packages=[OLD, source]).model_dump_json().encode()

    assert install(cluster, record, machine, "worker")[1:] == [("load-images", NEW, False)]
    assert "WDRIP_IMAGES=network-policy:packaged\n" in cluster.script("load-images")
    assert (
        install(
            cluster,
            record.with_template(Template(software=source, worker_software=source)),
            machine,
            "worker",
        )[1:]
        == []
    )
    cluster.cloud.machines.commands.clear()
    cluster.run(distribute_policy_image, cluster.cloud, record)
    assert sorted(cluster.operations()) == [(f"i-{number}", "load-images") for number in (1, 2, 3)]


def test_a_cluster_with_the_separate_policy_package_keeps_using_it(cluster, machine):
    addon = AddonEntry(
        name=NETWORK_POLICY.package,
        key="policy.tar.gz",
        size=1,
        sha256="cd" * 32,
        architecture="amd64",
        version=NETWORK_POLICY.version,
        image=NETWORK_POLICY.image,
    )
    index = PackageIndex(packages=[OLD, NEW], addons=[addon])
    cluster.objects.update({PACKAGE_INDEX_KEY: index.model_dump_json().encode(), addon.key: b"archive"})
    record = running(cluster.record, addons={"networkPolicy": True})
    record = record.with_template(Template(addon_packages=[addon.name]))
    for state in (record, writing(record, UPGRADE)):
        cluster.cloud.machines.commands.clear()
        cluster.run(bootstrap.install_package, cluster.cloud, NodeTask(record=state, machine=machine))
        _, name, script = cluster.cloud.machines.commands[-1]
        assert (name, addon.image in script) == ("install-network-policy", True)


@pytest.mark.parametrize(("blocks", "parameter"), [(True, "yes"), (False, "''")])
def test_every_machine_follows_a_change_of_block_metadata(cluster, blocks, parameter):
    before = running(cluster.record, network={"blockMetadata": not blocks})
    template = Template(config=config_with(network={"blockMetadata": blocks}))
    cluster.run(configure_machines, cluster.cloud, during(before, (StageKind.CONFIGURE_MACHINES, template)))
    assert sorted(cluster.operations()) == [(f"i-{number}", "configure-pod-network") for number in (1, 2, 3)]
    assert f"WDRIP_BLOCKS_METADATA={parameter}\n" in cluster.script("configure-pod-network")


def test_mirror_that_the_change_removes_is_removed_from_every_machine(cluster):
    before = running(
        cluster.record, runtime={"registries": [{"host": "a.test", "mirrors": ["https://m.test"]}]}
    )
    record = during(before, (StageKind.CONFIGURE_MACHINES, Template(config=config_with())))
    assert cluster.run(configure_machines, cluster.cloud, record) == []
    assert len(cluster.operations()) == 3
    assert "WDRIP_OBSOLETE=a.test/hosts.toml" in cluster.script("configure-registries")
    cluster.cloud.machines.outputs["configure-registries"] = "wdrip-ignored"
    assert cluster.run(configure_machines, cluster.cloud, record)[0].endswith("until replaced: i-1, i-2, i-3")


@pytest.mark.parametrize(
    ("field", "value"), [("kubeReservedCgroup", "yes"), ("kubeletCgroups", "yes"), ("cgroupRoot", "''")]
)
def test_a_joining_machine_learns_whether_the_kubelet_has_a_cgroup_of_its_own(cluster, machine, field, value):
    config = cluster.record.config
    kubernetes = config.kubernetes.model_copy(update={"kubelet": {field: "/own.slice"}})
    config = config.model_copy(update={"kubernetes": kubernetes})
    install(cluster, cluster.record.model_copy(update={"config": config}), machine, "worker")
    assert f"WDRIP_OWN_CGROUPS={value}\n" in cluster.script("install-package")


@pytest.mark.parametrize("kubelet", [{}, {"resolvConf": ""}, {"resolvConf": "/etc/pods.conf"}])
def test_a_joining_machine_chooses_resolv_conf_unless_the_user_has(cluster, machine, kubelet):
    config = cluster.record.config
    kubernetes = config.kubernetes.model_copy(update={"kubelet": kubelet})
    config = config.model_copy(update={"kubernetes": kubernetes})
    install(cluster, cluster.record.model_copy(update={"config": config}), machine, "worker")
    assert ("resolvConf" in cluster.script("install-package")) == (not kubelet)
