"""The examples use an image with cgroup v2, which the local cloud has too."""

import re
from pathlib import Path

from localcloud.core.config import Config
from wdrip.planning.create.images import RECOMMENDED, find_known

ROOT = Path(__file__).parents[2]
PATTERNS = ("README*.md", "docs/**/*.md", "examples/*.json", "examples/*/*.yaml", "hack/demo.sh")
IMAGE = re.compile(r"\b\w+\.vhd\b|\bacs:\w+_x64\w*")


def list_images():
    """Return each image of the examples, with a file that names it."""
    files = [file for pattern in PATTERNS for file in ROOT.glob(pattern)]
    images = {image: file for file in files for image in IMAGE.findall(file.read_text(encoding="utf-8"))}
    assert RECOMMENDED in images
    return images


def has_cgroup_v2(image):
    """Look the image up in the manual's table."""
    page = (ROOT / "docs/reference/machines/images.md").read_text(encoding="utf-8")
    cell = re.search(rf"^\| {find_known(image).name} \| \S+ \| (.*?) \|", page, re.MULTILINE)[1]
    return cell == "v2" or ("v2 if container-optimized" in cell and "container_optimized" in image)


def test_examples_use_an_image_with_cgroup_v2():
    assert {image: file for image, file in list_images().items() if not has_cgroup_v2(image)} == {}


def test_the_local_cloud_has_the_images_of_the_examples():
    assert list_images().keys() <= {name for image in Config().images for name in (image.id, image.family)}
