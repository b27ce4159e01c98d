"""A package that the bucket lacks: the remedy builds that version, not the newest."""

import pytest

from activities.store.packages import read_manifest
from tests.world.cloud import MemoryCloud
from tests.world.stocked import PACKAGE
from wdrip.errors import PermanentError
from wdrip.models.package import PackageIndex

REMEDY = r"wdrip build --upload --kubernetes 1\.20\.2"


def test_remedy_for_a_missing_package_names_its_version() -> None:
    with pytest.raises(PermanentError, match=REMEDY):
        PackageIndex().named(PACKAGE.name)


def test_remedy_for_a_missing_manifest_names_its_version(cloud: MemoryCloud) -> None:
    with pytest.raises(PermanentError, match=REMEDY):
        read_manifest(cloud.clients().bucket("alibaba.test"), PACKAGE)
