"""Sessions with an API server over TLS with a client certificate, and bounded requests for JSON."""

import json
import os
import ssl
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self

from wdrip.clients.errors import NotFoundError, UnreadableError, translate_errors
from wdrip.clients.kubernetes.objects.nodes import FIELD_MANAGER
from wdrip.errors import WdripError
from wdrip.security import pki
from wdrip.security.bundle import SecretsBundle

if TYPE_CHECKING:
    from kubernetes.client import ApiClient
    from urllib3 import HTTPResponse

REQUEST_SECONDS = 15
"""Time limit of one request: far above what a healthy API server needs, far below any step's deadline."""

RESPONSE_SECONDS = 30
"""Time limit of reading a whole response: a server that never stops sending must not block a thread."""

MAX_BYTES = 256 * 2**20
"""Limit of one response. All pods of 1,000 Nodes take 100 MB."""

SESSION = "wdrip"
ADMINISTRATORS = ("system:masters",)
"""User and groups of wdrip's sessions."""

Json = dict[str, Any]
_JSON = "application/json"
METADATA = f"{_JSON};as=PartialObjectMetadata;v=v1;g=meta.k8s.io"
TABLE = f"{_JSON};as=Table;v=v1;g=meta.k8s.io"
"""Media types of objects: whole, without spec and status, and as the rows that `kubectl get` shows."""

_PAGE = 500
"""Objects per page, as in kubectl."""


class ApiTransport:
    """The HTTP layer of `ClusterApi`. Errors say "cannot `action`"."""

    def __init__(self, api: "ApiClient") -> None:
        self._api = api
        self.request_seconds: float = REQUEST_SECONDS
        """Time limit of a request that has none of its own."""

    @classmethod
    @contextmanager
    def open(cls, server: str, bundle: SecretsBundle) -> Iterator[Self]:
        """Open a session with the API server at the URL `server`, as a cluster administrator.

        Python reads a client certificate from files only: they are in a directory of mode 0700 that is
        removed at once.
        """
        from kubernetes.client import ApiClient, Configuration

        pair = pki.issue_session(bundle.cluster_ca, SESSION, ADMINISTRATORS)
        tls = ssl.create_default_context(cadata=bundle.ca_bundle)
        tls.hostname_checks_common_name = False
        # Python 3.13's default requires key identifiers, which the CAs of wdrip up to 0.5.0 lack.
        tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
        with tempfile.TemporaryDirectory(prefix="wdrip-") as folder:
            tls.load_cert_chain(
                write_secret(folder, "client.crt", pair.certificate),
                write_secret(folder, "client.key", pair.key),
            )
        configuration = Configuration(host=server)
        # Temporal retries; the client's own retries would hide failures.
        configuration.retries = False
        with ApiClient(configuration) as api:
            api.rest_client.pool_manager.connection_pool_kw["ssl_context"] = tls
            yield cls(api)

    def _read(self, path: str, action: str, accept: str = _JSON) -> Json | None:
        try:
            return self._call("GET", path, action, accept=accept)
        except NotFoundError:
            return None

    def _list(self, path: str, action: str, selector: str = "") -> list[Json]:
        return self._list_with_version(path, action, selector)[0]

    def _list_with_version(self, path: str, action: str, selector: str) -> tuple[list[Json], str]:
        items, version = list[Json](), ""
        for page in self._pages(path, action, selector):
            if "items" not in page:
                raise UnreadableError(f"cannot {action}: the response is not a list")
            items += page["items"] or ()
            version = page.get("metadata", {}).get("resourceVersion", "")
        return items, version

    def _rows(self, path: str, action: str, selector: str) -> list[Json]:
        """List as a table. A row has its cells by column name, and the included fields of its object."""
        rows = []
        for page in self._pages(path, action, selector, TABLE):
            if "rows" not in page:
                raise UnreadableError(f"cannot {action}: the response is not a table")
            columns = [column["name"] for column in page.get("columnDefinitions") or ()]
            rows += [
                dict(zip(columns, row["cells"], strict=True)) | (row.get("object") or {})
                for row in page["rows"] or ()
            ]
        return rows

    def _pages(self, path: str, action: str, selector: str, accept: str = _JSON) -> Iterator[Json]:
        token = ""
        while True:
            query = "&".join(filter(None, (f"limit={_PAGE}", selector, token and f"continue={token}")))
            page = self._call("GET", f"{path}?{query}", action, accept=accept)
            yield page
            token = page.get("metadata", {}).get("continue") or ""
            if not token:
                return

    def _patch(self, path: str, body: Json, action: str, seconds: float | None = None) -> None:
        self._call("PATCH", f"{path}?fieldManager={FIELD_MANAGER}", action, body, seconds=seconds)

    def _call(
        self,
        method: str,
        path: str,
        action: str,
        body: Json | None = None,
        accept: str = _JSON,
        seconds: float | None = None,
    ) -> Json:
        """Send a request and return plain JSON. The client's model classes know only the API versions of
        their own release, and reject nulls that older servers send."""
        return parse_object(self._send(method, path, action, body, accept, seconds), action)

    def _send(
        self,
        method: str,
        path: str,
        action: str,
        body: Json | str | None = None,
        accept: str = _JSON,
        seconds: float | None = None,
        kind: str = "",
        server_error: type[WdripError] | None = None,
    ) -> str:
        """Send a request and return the response text.

        `kind` overrides the body's media type. `server_error` is the error to raise for status 500.
        """
        from kubernetes.client.exceptions import ApiException

        kind = kind or ("application/merge-patch+json" if method == "PATCH" else _JSON)
        # Servers compress what is larger than 128 kB, to a tenth.
        headers = {"Accept": accept, "Accept-Encoding": "gzip", "Content-Type": kind}
        with translate_errors(action):
            response = self._api.call_api(
                method,
                self._api.configuration.host + path,
                header_params=headers,
                body=body,
                _request_timeout=seconds or self.request_seconds,
            )
            text = _read_body(response.response, action).decode(errors="replace")
            if server_error and response.status == 500:
                raise server_error(f"cannot {action}: {text.strip()}")
            if not 200 <= response.status < 300:
                raise ApiException.from_response(http_resp=response, body=text, data=None)
        return text


def parse_object(text: str, action: str) -> Json:
    """Parse a response. Raises UnreadableError unless it is a JSON object."""
    try:
        parsed = json.loads(text)
    except (ValueError, RecursionError):
        parsed = None
    if not isinstance(parsed, dict):
        raise UnreadableError(f"cannot {action}: not a valid API server response")
    return parsed


def _read_body(response: "HTTPResponse", action: str) -> bytes:
    """Read the body, limited in size and total time. The client's timeout applies only to each chunk."""
    parts, size = list[bytes](), 0
    deadline = time.monotonic() + RESPONSE_SECONDS
    while part := response.read1(2**16):
        parts.append(part)
        size += len(part)
        if size > MAX_BYTES or time.monotonic() > deadline:
            response.close()
            raise UnreadableError(f"cannot {action}: the response did not end after {size} bytes")
    return b"".join(parts)


def write_secret(folder: str, name: str, text: str) -> str:
    """Write a new file that only this user can read, and return its path."""
    path = Path(folder) / name
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    with os.fdopen(descriptor, "w", encoding="ascii") as stream:
        stream.write(text)
    return str(path)
