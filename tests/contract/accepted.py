"""Unusual files that users may have written, and the values that the wdrip on `sys.path` reads from them.

`record.py` runs this file with a release's code, and stores the files that the release accepts.
"""

import json
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

from wdrip.errors import InvalidInput
from wdrip.models.base.parsing import read_yaml
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.manifests import read_manifests
from wdrip.models.config.provider import WdripConfig

ACCESS = """\
apiVersion: alibabacloud.com/v1
kind: Config
current-context: dev
contexts:
- name: dev
  context: {provider-key: first}
providers:
- name: first
  provider:
    name: alibaba
    value:
      accessKeyId: an-id
      accessKeySecret: a-secret
      bucketName: a-bucket
      region: cn-hangzhou
"""
CLUSTER = Path(__file__).with_name("config.yaml").read_text()
MANIFEST = "apiVersion: v1\nkind: Example\nmetadata: {name: one}\nspec:\n  value: "
_PROVIDER = ACCESS.partition("providers:\n")[2]
_UNUSED = _PROVIDER.replace("first", "second")
_ENDPOINTS = (
    "      endpoints: {ecs: 'http://127.0.0.1:1', ros: 'http://127.0.0.1:1', oss: 'http://127.0.0.1:1'}\n"
)
_WIDE = "test\uff081\uff09"


def _with_kubernetes(lines):
    return CLUSTER.replace("kubernetes:\n", f"kubernetes:\n  {lines}\n")


FILES = {
    "access: plain": ACCESS,
    "access: BOM and CRLF": "\ufeff" + ACCESS.replace("\n", "\r\n"),
    "access: placeholder in an unused provider": ACCESS + _UNUSED.replace("an-id", "${KEY_ID}"),
    "access: note as the key of an unused provider": ACCESS + _UNUSED.replace("an-id", "待填写"),
    "access: own region": ACCESS.replace("cn-hangzhou", "local") + _ENDPOINTS,
    "access: full-width name of a context": ACCESS.replace("dev", _WIDE),
    "access: full-width name of a provider": ACCESS.replace("first", _WIDE),
    "access: two contexts of one name": ACCESS.replace(
        "providers:", "- {name: dev, context: {provider-key: second}}\nproviders:"
    )
    + _UNUSED,
    "access: two providers of one name": ACCESS + _PROVIDER.replace("a-bucket", "another"),
    "access: quoted variable in the secret": ACCESS.replace("a-secret", "'a${b}c'"),
    "access: quoted variable in the namespace": ACCESS + "temporal:\n  namespace: '${X}'\n",
    "access: variable in the namespace": ACCESS + "temporal:\n  namespace: ${X}\n",
    "access: variable without braces": ACCESS.replace("an-id", "$KEY_ID"),
    "cluster: plain": CLUSTER,
    "cluster: CRLF and a document marker": "---\r\n" + CLUSTER.replace("\n", "\r\n"),
    "cluster: merge key": CLUSTER.replace("size: 40G", "<<: {size: 40G}"),
    "cluster: quoted variable in the OIDC client": _with_kubernetes(
        "oidc: {issuerUrl: 'https://id.example.com', clientId: '${X}'}"
    ),
    "cluster: variable in the OIDC client": _with_kubernetes(
        "oidc:\n    issuerUrl: https://id.example.com\n    clientId: ${X}"
    ),
    "cluster: quoted variable in an argument": _with_kubernetes("apiServer: {extraArgs: {vmodule: '${X}'}}"),
    "cluster: variable in an argument": _with_kubernetes("apiServer:\n    extraArgs:\n      vmodule: ${X}"),
    "cluster: leading zero": CLUSTER + "backup: {keep: 010}\n",
    "cluster: base 60": CLUSTER + "backup:\n  intervalSeconds: 10:00\n",
    "cluster: other notations": CLUSTER + "backup: {keep: 0x10, intervalSeconds: 1_200, encrypt: no}\n",
    "cluster: cron": CLUSTER + "backup: {cron: '00  */2 * * 5/1'}\n",
    "cluster: timestamp": CLUSTER + "certificatesAfter: 2026-1-5 8:00:00 +8\n",
    "cluster: window": CLUSTER
    + "maintenanceWindows: [{schedule: 0 2 * * 6, duration: 90m, timeZone: Etc/GMT+8}]\n",
    "cluster: region of a copy with oss-": CLUSTER
    + "backup: {copyTo: {bucket: copies, region: oss-cn-beijing}}\n",
    **{
        f"manifest: {value}": f"{MANIFEST}{value}\n"
        for value in ("y", "08", "010", "10:00", "1e3", "yes", "${X}", "2026-01-05")
    },
}


def read_values(name, text, folder):
    """Return what wdrip reads from a file, by the path of each value. Raises InvalidInput."""
    kind = name.partition(":")[0]
    if kind == "manifest":
        (manifest,) = read_manifests("manifests", "example.yaml", text)
        return manifest.content["spec"]
    if kind == "cluster":
        config = read_yaml(ClusterConfig, text, "config.yaml")
        return dict(_flatten("", config.model_dump(mode="json", by_alias=True, exclude_unset=True)))
    file = folder / "config"
    file.write_bytes(text.encode())
    config = WdripConfig.load({"WDRIP_CONFIG": str(file)})
    provider = config.provider()
    values = {key: getattr(provider, key) for key in ("key", "region", "bucket", "access_key_id")}
    secret = provider.access_key_secret.get_secret_value()
    return {**values, "secret": secret, "namespace": config.file.temporal.namespace}


def _flatten(path, value):
    if isinstance(value, dict | list):
        for key, nested in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _flatten(f"{path}.{key}", nested)
    else:
        yield path, value


def main():
    with tempfile.TemporaryDirectory() as folder:
        for name, text in FILES.items():
            with suppress(InvalidInput):
                values = read_values(name, text, Path(folder))
                sys.stdout.write(json.dumps({"name": name, "text": text, "values": values}) + "\n")


if __name__ == "__main__":
    main()
