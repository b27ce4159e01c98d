"""A sample package of an add-on."""

import hashlib
import tarfile
from pathlib import Path

IMAGE = "wdrip.local/a:v1"


def package(folder: Path) -> tuple[str, str]:
    """URL and digest of a package whose image is a text."""
    (folder / "images").mkdir()
    (folder / "images/a.tar").write_text("the image")
    path = folder / "a.tar.gz"
    with tarfile.open(path, "w:gz") as archive:
        archive.add(folder / "images", "images")
    return f"file://{path}", hashlib.sha256(path.read_bytes()).hexdigest()
