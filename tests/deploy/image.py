"""What the Dockerfile and docker-compose.yml give the worker's process."""

import re
from pathlib import Path
from string import Template

import yaml

_ROOT = Path(__file__).parents[2]


def image_environment() -> dict[str, str]:
    lines = re.findall(r"^ENV (.*)$", (_ROOT / "Dockerfile").read_text(encoding="utf-8"), re.MULTILINE)
    return dict(word.split("=", 1) for line in lines for word in line.split())


def worker_environment(home: Path) -> dict[str, str]:
    """The container's $HOME and wdrip's own variables, with `home/.wdrip` in place of the mount."""
    worker = yaml.safe_load((_ROOT / "docker-compose.yml").read_text(encoding="utf-8"))["services"]["worker"]
    variables = image_environment() | worker["environment"]
    mounted = Path(worker["volumes"][0].split(":")[-2])
    return {
        name: value.replace(str(mounted.parent), str(home))
        for name, value in variables.items()
        if name in ("HOME", "WDRIP_CONFIG", "WDRIP_GENERATE_KEY")
    }


def base_images(**arguments: str) -> list[str]:
    """Return the image that each stage of the Dockerfile starts from, given these build arguments."""
    text = (_ROOT / "Dockerfile").read_text(encoding="utf-8")
    defaults = dict(re.findall(r"^ARG (\w+)=(.*)", text.partition("\nFROM ")[0], re.MULTILINE))
    bases = re.findall(r"^FROM (\S+)", text, re.MULTILINE)
    return [Template(base).substitute(defaults | arguments) for base in bases]
