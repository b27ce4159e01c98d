"""The certificates of the compose deployment, for a server on another port."""

import subprocess
from pathlib import Path

_SCRIPT = Path(__file__).parents[2] / "deploy/compose-tls.sh"


def generate_certificates(home: Path, *, days: int = 3650) -> Path:
    """Run the deployment's script for `home`, which stands for ~/.wdrip, and return the folder it wrote."""
    script = _SCRIPT.read_text(encoding="utf-8").replace("days=3650", f"days={days}")
    subprocess.run(["sh", "-c", script, "sh", home / "temporal"], check=True, capture_output=True)
    return home / "temporal"


def move_server(folder: Path, address: str) -> None:
    profile = folder / "client.toml"
    profile.write_text(profile.read_text().replace("localhost:7233", address))
