"""A package that the bucket lacks: the remedy builds that version, not the newest."""

import pytest

from activities.store.packages import read_manifest
from tests.world.cloud import MemoryCloud
from tests.world.stocked import PACKAGE
from wdrip.errors import PermanentError
from wdrip.models.package import PackageIndex

REMEDY = r"wdrip build --upload --kubernetes 1\.20\.2"


def test_a_missing_package_is_to_be_built_in_its_own_version() -> None:
    with pytest.raises(PermanentError, match=REMEDY):
        PackageIndex().named(PACKAGE.name)


def test_a_package_without_manifest_is_to_be_uploaded_in_its_own_version(cloud: MemoryCloud) -> None:
    with pytest.raises(PermanentError, match=REMEDY):
        read_manifest(cloud.clients().bucket("alibaba.test"), PACKAGE)
