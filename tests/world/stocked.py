"""What a cloud must have before a create: the example's image and one software package."""

import json

from tests.world.cloud import MemoryCloud
from tests.world.examples import NEW_IMAGE, example_config
from wdrip import names
from wdrip.clients.ecs_catalogue import Image
from wdrip.clients.oss import Bucket
from wdrip.models.config.provider import Provider
from wdrip.models.package import AddonEntry, PackageEntry, PackageIndex, PackageVersions
from wdrip.security.encryption import encrypt_object, load_key
from wdrip.store.keys.package_hashes import list_hashes

PACKAGE = PackageEntry(
    name="kubernetes-v1.20.2-linux-amd64",
    key="wdrip/packages/kubernetes-v1.20.2.tar.gz",
    size=1,
    sha256="ab" * 32,
    architecture="amd64",
    origin="source",
    versions=PackageVersions(
        kubernetes="1.20.2", etcd="3.4.23", containerd="1.6.20", runc="1.1.5", cni="1.1.1"
    ),
)


def stock(cloud: MemoryCloud) -> MemoryCloud:
    """Put image and package there."""
    image = example_config("c1").iaas.image
    cloud.machines.images[image] = Image(image, "CentOS 7.9", "Available", 20)
    cloud.machines.images[NEW_IMAGE] = Image(NEW_IMAGE, "Alibaba Cloud Linux 3", "Available", 20)
    index = PackageIndex(packages=[PACKAGE])
    cloud.oss.objects[names.PACKAGE_INDEX_KEY] = index.model_dump_json().encode()
    cloud.oss.objects[PACKAGE.key] = b"archive"
    sign(cloud.provider(""), cloud.oss, PACKAGE)
    return cloud


def sign(provider: Provider, bucket: Bucket, *entries: PackageEntry | AddonEntry) -> None:
    """Make these the bucket's signed packages. Unlike an upload, it does not tie the bucket to the key."""
    content = json.dumps({"packages": [item for entry in entries for item in list_hashes(entry)]}).encode()
    bucket.put(
        names.PACKAGE_HASHES_KEY, encrypt_object(content, load_key(provider), names.PACKAGE_HASHES_KEY)
    )


def minor_package(minor: int) -> PackageEntry:
    """Return a package of Kubernetes 1.`minor`, with a minor version of etcd that no other has."""
    versions = PACKAGE.versions.model_copy(
        update={"kubernetes": f"1.{minor}.1", "etcd": f"3.{minor - 30}.30"}
    )
    name = f"kubernetes-v{versions.kubernetes}-linux-amd64"
    return PACKAGE.model_copy(
        update={"name": name, "key": f"wdrip/packages/{name}.tar.gz", "versions": versions}
    )
