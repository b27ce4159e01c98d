"""containerd's files for registry mirrors and CAs, in the layout of its `config_path`."""

from collections.abc import Sequence
from urllib.parse import urlsplit

from wdrip.models.config.registries import Registry
from wdrip.models.config.spellings import wrap_certificates
from wdrip.nodes.launcher import NodeOperation, render

DIRECTORY = "/etc/containerd/certs.d"


def configure_registries(registries: Sequence[Registry], former: Sequence[Registry] = ()) -> NodeOperation:
    """Write the registries' files, and remove those that only the `former` ones had.

    containerd reads them at each pull, so it needs no restart.
    """
    files = "".join(
        f"==> {registry.host}/{name}\n{content}"
        for registry in registries
        for name, content in registry_files(registry).items()
    )
    obsolete = "\n".join(sorted(_paths(former) - _paths(registries)))
    parameters = {"DIRECTORY": DIRECTORY, "FILES": files.removesuffix("\n"), "OBSOLETE": obsolete}
    return render("configure-registries", parameters)


def ignores_registries(output: str) -> bool:
    """True if `configure_registries` found that the machine's containerd does not read the files."""
    return "wdrip-ignored" in output.splitlines()


def _paths(registries: Sequence[Registry]) -> set[str]:
    return {f"{registry.host}/{name}" for registry in registries for name in registry_files(registry)}


def registry_files(registry: Registry) -> dict[str, str]:
    """Return the content of the files in the registry's directory, by name."""
    files, ca_lines = {}, []
    if registry.ca:
        # A stored configuration, or one from another system, may have lost the line breaks.
        pem = wrap_certificates(registry.ca)
        files["ca.crt"] = "".join(f"{line.strip()}\n" for line in pem.splitlines() if line.strip())
        ca_lines = [f'ca = "{DIRECTORY}/{registry.host}/ca.crt"']
    # containerd 1.6 rejects a hosts.toml without hosts. Without that file, it trusts the directory's *.crt.
    if registry.mirrors:
        lines = [*ca_lines]
        for mirror in registry.mirrors:
            lines += [f'[host."{mirror}"]', 'capabilities = ["pull", "resolve"]', *ca_lines]
            # containerd appends /v2 otherwise. A proxy project of Harbor is at /v2/PROJECT.
            if urlsplit(mirror).path.startswith("/v2/"):
                lines.append("override_path = true")
        files["hosts.toml"] = "".join(f"{line}\n" for line in lines)
    return files
