"""An optional add-on's package: its one image with its licences, made once."""

import json
import tarfile
from pathlib import Path

import pytest

from wdrip.errors import PermanentError
from wdrip.models.config.optional_addon import SEPARATE_ADDONS
from wdrip.models.package import AddonManifest
from wdrip.package.addons import BuiltAddon, build_addon
from wdrip.package.golang import Go, Project
from wdrip.package.licences import Found, write_licences


class _Go(Go):
    """Writes text in place of programs."""

    def build(self, project: Project, target: Path) -> None:
        self._report(f"compiling {project.name}")
        for program in project.programs:
            (target / program).write_text(f"{program} {project.version}")
        write_licences(target, [Found("m.test/x", "1.0", declared="MIT")])


def built(cache: Path, said: list[str]) -> list[BuiltAddon]:
    return [build_addon(cache, addon, said.append, _Go) for addon in SEPARATE_ADDONS]


def test_package_holds_the_image_that_the_add_ons_objects_name(tmp_path: Path) -> None:
    for addon, package in zip(SEPARATE_ADDONS, built(tmp_path, []), strict=True):
        with tarfile.open(package.archive) as archive:
            names = [getname for getname in archive.getnames() if getname.endswith((".tar", ".json"))]
            assert names == [f"images/{addon.name}.tar", "manifest.json"]
            archive.extract(names[0], tmp_path)
            manifest = archive.extractfile("manifest.json")
            assert manifest is not None
            assert AddonManifest.model_validate_json(manifest.read()) == package.manifest
        with tarfile.open(tmp_path / names[0]) as image:
            described = image.extractfile("manifest.json")
            assert described is not None
            assert json.load(described)[0]["RepoTags"] == [addon.image]
        assert (package.entry.name, package.entry.image) == (addon.package, addon.image)
        assert "MIT" in [licence.licence for licence in package.manifest.licences]


def test_add_on_is_built_once(tmp_path: Path) -> None:
    said: list[str] = []
    assert built(tmp_path, said) == built(tmp_path, said)
    assert sum("compiling" in line for line in said) == len(SEPARATE_ADDONS)


def test_unsuitable_host_is_reported_before_anything_is_fetched(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("platform.machine", lambda: "aarch64")
    for addon in SEPARATE_ADDONS:
        with pytest.raises(PermanentError, match=f"{addon.name}: .* on amd64, but .* aarch64"):
            build_addon(tmp_path, addon, pytest.fail, _Go)
