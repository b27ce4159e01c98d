"""A pool's data disk is enlarged, but a machine has a local volume."""

import re
from pathlib import Path

import pytest

from wdrip.models.api.conditions import Reason
from wdrip.models.reconcile.decision import Settled

ROOT = Path(__file__).parents[3]


def set_size(cluster, size):
    cluster.api.pools["p"]["spec"]["infra"]["dataDisks"] = [
        {"size": size, "type": "cloud_essd", "mountPath": "/mnt/data"}
    ]


@pytest.mark.parametrize("name", ["db", "d" * 200])
def test_message_names_the_way_that_keeps_the_data(cluster, name):
    cluster.apply(1)
    set_size(cluster, "20G")
    cluster.run(2)
    (node,) = cluster.nodes()
    cluster.add_database(node, name=name)
    set_size(cluster, "40G")
    wait = cluster.run(3)
    assert wait.reason_code == Reason.MACHINE_HELD
    assert f"`kubectl annotate node {node} wdrip/delete-local-volumes=true`" in wait.message
    page = re.search(r"to enlarge a disk in place, see (\S+);", wait.message)[1]
    assert "## Enlarging a data disk" in (ROOT / page).read_text()
    # The page's first step.
    set_size(cluster, "20G")
    assert (cluster.run(3), cluster.nodes()) == (Settled(), {node})
