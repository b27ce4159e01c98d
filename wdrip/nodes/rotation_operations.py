"""The operations on machines that a rotation of the CAs and keys needs."""

from wdrip.nodes.launcher import NodeOperation, render


def update_credentials(node_name: str, serial: int) -> NodeOperation:
    """Install the files of a `rotation_archive`, and restart everything of wdrip's that reads them.

    On a master it fails before any change if etcd would lose its quorum, unless there is only one member.
    """
    parts = ("containers", "control-plane", "etcd", "kubelet-certificate")
    parameters = {"NODE_NAME": node_name, "SERIAL": str(serial)}
    return render("update-credentials", parameters, parts=parts, caches_success=False)


def render_adapt_script() -> str:
    """Render the script that `adapt_to_rotation` runs. It comes with the secrets, to keep commands small."""
    return render("adapt-to-rotation", {}).script
