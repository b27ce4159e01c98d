"""An image that cannot run the cluster is refused before a machine is bought."""

import re
from pathlib import Path

import pytest

from tests.wdrip.planning.facts.system_events import plan
from tests.wdrip.planning.healing_helpers import pool_of
from tests.world.examples import NEW_IMAGE, example_config
from wdrip.errors import InvalidInput
from wdrip.package import NEWEST_VERSION
from wdrip.planning.create.images import KNOWN_IMAGES, require_image_runs, why_pool_image_fails

CENTOS, UBUNTU = "centos_7_9_x64_20G_alibase_20210623.vhd", "ubuntu_22_04_x64_20G_alibase_20250629.vhd"
ROOT = Path(__file__).parents[4]


def config(image, version=NEWEST_VERSION, mode="ipvs"):
    found = example_config("c1")
    changes = {"iaas": {"image": image}, "kubernetes": {"version": version}, "network": {"mode": mode}}
    return found.model_copy(
        update={key: getattr(found, key).model_copy(update=new) for key, new in changes.items()}
    )


@pytest.mark.parametrize("image", [CENTOS, "acs:centos_7_9_x64"])
def test_an_old_kernel_runs_only_an_old_version(image):
    assert require_image_runs(config(image, "1.20.4-aliyun.1")) == "CentOS 7 has kernel 3.10"
    with pytest.raises(
        InvalidInput, match=r"^iaas\.image: CentOS 7 has kernel 3\.10, and Kubernetes 1\.\d+ needs 4\.19"
    ):
        require_image_runs(config(image))


def test_a_custom_image_is_left_to_the_machine():
    assert "does not know" in require_image_runs(config("m-bp1abc"))
    assert why_pool_image_fails(config(NEW_IMAGE), "m-bp1abc") is None


def test_a_pool_needs_the_kernel_of_the_mode_that_the_cluster_really_has():
    assert "nftables needs 5.13" in why_pool_image_fails(config(UBUNTU, mode="nftables"), NEW_IMAGE).message
    assert why_pool_image_fails(config(NEW_IMAGE, mode="nftables"), "debian_11_11_x64.vhd") is None


def test_a_pool_with_an_old_image_does_not_grow():
    cluster, _ = pool_of(1)
    pool = cluster.pools["a"]
    spec = pool.spec.model_copy(update={"infra": pool.spec.infra.model_copy(update={"image_id": CENTOS})})
    cluster.pools["a"] = pool.model_copy(update={"spec": spec, "desired": 2})
    assert plan(cluster, config(NEW_IMAGE)).chosen.message.startswith(
        "spec.infra.imageId: CentOS 7 has kernel"
    )


def test_the_demo_and_the_docs_pair_the_newest_version_with_an_image_that_runs_it():
    for name in ("hack/demo.sh", "docs/get-started/install.md", "docs/get-started/tutorial.md"):
        (image,) = re.findall(r"(?:IMAGE_ID=|  image: )([\w:]\S+)", (ROOT / name).read_text())[:1]
        assert "has kernel" in require_image_runs(config(image)), name
    page = (ROOT / "docs/reference/machines/images.md").read_text()
    assert [known.name for known in KNOWN_IMAGES if known.name not in page] == []
