"""The example files with one change, read as the commands read them."""

import io

import pytest

from tests.world.examples import CONFIG
from wdrip.errors import InvalidInput, SeveralInvalid
from wdrip.models.base.files.source import MANIFESTS, Source
from wdrip.models.base.parsing import read_source, read_with_mistakes
from wdrip.models.config.audit_policy import AuditPolicy
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.config_file import ConfigFile
from wdrip.models.config.manifests import parse_manifests
from wdrip.models.config.provider import WdripConfig

CLUSTER = CONFIG.format(name="prod", region="cn-hangzhou").lstrip()
AUDIT = """\
apiVersion: audit.k8s.io/v1
kind: Policy
rules:
- level: None
  verbs: [get, list]
- level: Metadata
"""
MANIFEST = """\
apiVersion: v1
kind: ConfigMap
metadata:
  name: greeting
data:
  text: hello
"""


def source(content, name="file.yaml", **limits):
    return Source.read_stream(
        io.BytesIO(content.encode() if isinstance(content, str) else content), name, **limits
    )


def cluster(content=CLUSTER):
    return read_source(ClusterConfig, source(content, "config.yaml"))


def access(content):
    return read_source(ConfigFile, source(content, "config"))


def load_access(home, text, **environment):
    """Write `text` as the configuration of a user whose home directory is `home`, and load it."""
    path = home / "settings" / "config"
    path.parent.mkdir(exist_ok=True)
    path.touch(0o600)
    path.write_text(text, encoding="utf-8")
    return WdripConfig.load({"HOME": str(home), "WDRIP_CONFIG": str(path), **environment})


def audit(content):
    return read_source(AuditPolicy, source(content, "audit.yaml"))


def mistakes_of(model, content):
    """Return the errors about a file that has no other problem than mistakes; none if it is accepted."""
    if not read_with_mistakes(model, source(content))[1]:
        return []
    return refusal(lambda text: read_source(model, source(text)), content).splitlines()


def manifests(content):
    found = parse_manifests("addons.manifests[0]", source(content, "addon.yaml", limits=MANIFESTS))
    return [manifest.content for manifest in found]


def edited(text, old, new):
    assert old in text
    return text.replace(old, new, 1)


def in_kubernetes(lines):
    return edited(CLUSTER, "  name: kubernetes\n", "".join(f"  {line}\n" for line in lines.splitlines()))


def refusal(read, content):
    """Return all that the command would print."""
    with pytest.raises(InvalidInput) as refused:
        read(content)
    error = refused.value
    return "\n".join(map(str, error.each if isinstance(error, SeveralInvalid) else [error]))
