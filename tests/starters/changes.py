"""A cluster for the commands that change it."""

import pytest

from tests.starters.conftest import User
from tests.wdrip.planning.change.clusters import edit
from tests.world.change_activities import OLD
from tests.world.examples import NEW_IMAGE
from wdrip import names
from wdrip.models.change_state.template import Template

Output = pytest.CaptureFixture[str]
MODERN = {
    "iaas.image": NEW_IMAGE,
    "kubernetes.version": OLD.versions.kubernetes,
    "etcd.version": OLD.versions.etcd,
    "runtime": {"name": "containerd", "version": OLD.versions.containerd},
}


def publish(user: User, name: str) -> None:
    """Give the bucket, which commands read, the simulated world's record."""
    user.bucket.put(names.cluster_key(name), user.world.index[name].model_dump_json().encode())


@pytest.fixture
def cluster(user: User, name: str) -> str:
    """A cluster that runs `OLD`. The first request starts its workflow."""
    record = user.add_cluster(name, lambda document: edit(document, MODERN))
    user.world.index[name] = record.with_template(Template(config=record.config, software=OLD))
    publish(user, name)
    return name
