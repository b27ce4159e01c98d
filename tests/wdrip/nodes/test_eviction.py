"""A hard eviction threshold of the user's leaves the kubelet's other defaults in place."""

from dataclasses import replace

import pytest

from tests.wdrip.nodes.kubeadm_arguments import GIVEN
from wdrip.nodes.eviction import complete_kubelet_flags
from wdrip.nodes.kubeadm import shared_configurations

MEMORY = {"memory.available": "500Mi"}
DISKS = {"nodefs.available": "10%", "nodefs.inodesFree": "5%", "imagefs.available": "15%"}


def thresholds(fields, version="v1.37.3"):
    kubernetes = GIVEN.kubernetes.model_copy(update={"kubelet": fields})
    _, kubelet = shared_configurations(replace(GIVEN, kubernetes=kubernetes, kubernetes_version=version))
    return kubelet.get("evictionHard")


@pytest.mark.parametrize(("version", "newer"), [("v1.20.2", {}), ("v1.37.3", {"imagefs.inodesFree": "5%"})])
def test_a_threshold_for_memory_keeps_those_for_disks(version, newer):
    assert thresholds({"evictionHard": MEMORY}, version) == MEMORY | DISKS | newer


def test_nothing_is_added_without_a_threshold_or_against_the_users_word():
    assert thresholds({}) is None
    assert thresholds({"evictionHard": {"nodefs.available": "0%"}})["nodefs.available"] == "0%"
    assert thresholds({"evictionHard": MEMORY, "mergeDefaultEvictionSettings": False}) == MEMORY
    assert complete_kubelet_flags({"v": "2"}, {"evictionHard": MEMORY}, "v1.37.3") == {"v": "2"}


def test_a_pools_flag_keeps_the_clusters_thresholds_and_then_the_defaults():
    cluster = {"evictionHard": {"memory.available": "1Gi", "nodefs.available": "20%"}}
    flags = complete_kubelet_flags({"eviction-hard": "memory.available<500Mi,", "v": "2"}, cluster, "v1.20.2")
    merged = "memory.available<500Mi,nodefs.available<20%,nodefs.inodesFree<5%,imagefs.available<15%"
    assert flags == {"eviction-hard": merged, "v": "2"}
