"""Reads an API inventory, which `rehearse-version.sh` writes on a sandbox's machine as lines of text:

component NAME [REASON]         it started, or why it did not
served NAME GROUP/VERSION       a resource that can be listed
unreadable NAME STATUS BODY     the API server's answer to a list that failed
keys PREFIX COUNT               etcd's keys below /registry/PREFIX
crd NAME STRATEGY               a CRD and its conversion
aggregated GROUP/VERSION
admission NAME
"""

import base64
import gzip
import re
import zlib

from wdrip.errors import PermanentError
from wdrip.models.apply.rehearsal import ApiInventory
from wdrip.security.redaction import redact
from wdrip.store.dumps import describe_answer

_COMMAND_FAILED = re.compile(r'^"command failed" err="(.*?)"?$')
"""How Kubernetes' components log the error that ends them."""


def parse_inventory(version: str, encoded: str) -> ApiInventory:
    """Parse an API inventory that is compressed, and in base64. Raises PermanentError if it is incomplete."""
    try:
        text = gzip.decompress(base64.b64decode(encoded)).decode(errors="replace")
    except (ValueError, EOFError, gzip.BadGzipFile, zlib.error):
        raise PermanentError(f"the sandbox's report about Kubernetes {version} is incomplete") from None
    inventory = ApiInventory(version)
    for line in text.split("\n"):
        kind, name, rest = [*line.split(" ", 2), "", ""][:3]
        match kind:
            case "component":
                inventory.components[name] = redact(_COMMAND_FAILED.sub(r"\1", rest))
            case "served":
                inventory.served.setdefault(name, set()).add(rest)
            case "unreadable":
                inventory.unreadable[name] = redact(describe_answer(rest))
            case "keys":
                inventory.keys[name] = int(rest)
            case "crd":
                inventory.conversions[name] = rest
            case "aggregated":
                inventory.aggregated.append(name)
            case "admission":
                inventory.admission.append(name)
    return inventory
