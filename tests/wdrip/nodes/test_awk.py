"""Debian has mawk and most other distributions have gawk, so the scripts must work with both."""

import re
import subprocess
from pathlib import Path

import pytest

import wdrip.nodes

SCRIPTS = Path(wdrip.nodes.__file__).with_name("scripts")
RESOURCES = "pods v1 pods 1\nnodes v1 nodes 0\ndeployments.apps apps/v1 deployments 1\nevents v1 events 1\n"


def select_lists(folder, awk, namespace=""):
    """Run the script up to its first list, with the sandbox's API server replaced."""
    (folder / "open/discovery").mkdir(parents=True)
    (folder / "open/discovery/resources").write_text(RESOURCES)
    stand_ins = f"""
        set -euo pipefail
        awk() {{ {awk} "$@"; }}
        use_package() {{ :; }}; prepare_client() {{ :; }}; say() {{ :; }}
        list_all() {{ cat "$1/lists"; exit; }}
        SANDBOX={folder} SNAPSHOTS={folder} WDRIP_DATE=date WDRIP_KUBECONFIG= WDRIP_PACKAGE=
        WDRIP_NAMESPACE={namespace} WDRIP_CLUSTER_RESOURCES= WDRIP_EXCLUDE=events
    """
    script = stand_ins + (SCRIPTS / "sandbox/dump-objects.sh").read_text()
    return subprocess.run(["bash", "-c", script], capture_output=True, text=True, check=False)


@pytest.mark.parametrize("awk", ["gawk", "mawk"])
@pytest.mark.parametrize(
    ("namespace", "paths"),
    [
        ("", ["/api/v1/pods", "/api/v1/nodes", "/apis/apps/v1/deployments"]),
        ("shop", ["/api/v1/namespaces/shop/pods", "/apis/apps/v1/namespaces/shop/deployments"]),
    ],
)
def test_a_dump_lists_the_requested_resources(tmp_path, awk, namespace, paths):
    done = select_lists(tmp_path, awk, namespace)

    assert [line.split()[1] for line in done.stdout.splitlines()] == paths, done.stderr


def test_a_dump_fails_if_awk_does(tmp_path):
    assert select_lists(tmp_path, "false").returncode == 1


def test_gawk_accepts_the_name_of_every_variable_that_a_script_passes():
    texts = (script.read_text() for script in SCRIPTS.glob("*/*.sh"))
    variables = {name for text in texts for name in re.findall(r" -v (\w+)=", text)}
    arguments = [f"--assign={name}=1" for name in variables]

    done = subprocess.run(["gawk", *arguments, "BEGIN {}"], capture_output=True, text=True, check=False)

    assert "scope" in variables
    assert (done.returncode, done.stderr) == (0, "")
