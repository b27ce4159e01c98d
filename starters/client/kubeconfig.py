"""Signs a kubeconfig with the cluster's CA, and writes it."""

from starters.client.session import open_bucket, require_record
from starters.runtime.logging import log, log_verbose
from wdrip import names
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.base.files.paths import expand_argument, unwritable_error
from wdrip.models.config.provider import Provider
from wdrip.security.access import KubeconfigUser


def write_kubeconfig(
    provider: Provider, name: str | None, path: str | None, merge: bool, holder: KubeconfigUser
) -> None:
    """Sign a kubeconfig with the cluster's CA, and write it to `path` (`-` for standard output)."""
    if name is None:
        raise InvalidInput("--name", "a kubeconfig belongs to one cluster", "add `-n NAME`")
    if path is None:
        raise InvalidInput("--write", "there is no file to write the kubeconfig to", "add `-w PATH`")
    from wdrip.models.base.files.editing import to_yaml
    from wdrip.security.bundle import SecretsBundle
    from wdrip.security.encryption import decrypt_object, load_key
    from wdrip.security.kubeconfig import signed_kubeconfig, write

    bucket = open_bucket(provider)
    record = require_record(bucket, name)
    key = names.secrets_key(name)
    encrypted = bucket.get(key)
    if encrypted is None or not record.endpoints.address:
        raise PermanentError(
            f"cluster {name} is {record.phase} and has no API server yet; see `wdrip watch -n {name}`"
        )
    bundle = SecretsBundle.from_bytes(decrypt_object(encrypted, load_key(provider), key))
    log_verbose(f"sign kubernetes: [{name}]")
    kubeconfig = signed_kubeconfig(name, names.api_server(record.endpoints.address), bundle, holder)
    if path == "-":
        if merge:
            raise InvalidInput("--merge", "nothing can be merged into standard output", "leave it out")
        print(to_yaml(kubeconfig), end="")
        return
    target = expand_argument("--write", path)
    try:
        write(target, kubeconfig, merge=merge)
    except OSError as error:
        raise unwritable_error("--write", target, error) from error
    log(f"write kubeconfig to file [{target}]")
