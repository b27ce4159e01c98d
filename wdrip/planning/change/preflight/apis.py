"""Finds removed APIs and weak certificates in the API servers' metrics and in stored objects."""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Self

from wdrip.models.base.text import abbreviate_list
from wdrip.models.base.version import minor
from wdrip.models.change_state.findings import Finding, Status, failed_if
from wdrip.models.sandbox.dump import ApiResource
from wdrip.planning.change.preflight.removals import REMOVED_APIS

MIN_COUNTING_TIME = timedelta(days=1)
"""How long the metrics must reach back to include clients that run once a day."""

_SAMPLE = re.compile(r"(?m)^(\w+)(?:\{(.*)\})? (\S+)$")
_LABEL = re.compile(r'(\w+)="([^"]*)"')
_WEAK_CERTIFICATES = {
    "x509_insecure_sha1_total": "is signed with SHA-1",
    "x509_missing_san_total": "has no SAN",
}


@dataclass(frozen=True)
class ServerMetrics:
    """The metrics of one API server since its last restart."""

    started: datetime
    deprecated: frozenset[tuple[str, str]]
    """Each requested API, e.g. `cronjobs in batch/v1beta1`, and the release that removes it."""
    counters: frozenset[str]
    """The names of the other metrics that are not zero."""

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse Prometheus' text format. Raises KeyError if the start time is missing."""
        deprecated, values = set(), {}
        for name, labels, value in _SAMPLE.findall(text):
            label_values = dict(_LABEL.findall(labels))
            if label_values.get("removed_release"):
                api = f"{label_values['group']}/{label_values['version']}".removeprefix("/")
                deprecated.add((f"{label_values['resource']} in {api}", label_values["removed_release"]))
            elif name.startswith(("apiserver_", "process_")):
                values[name] = float(value)
        started = datetime.fromtimestamp(values["process_start_time_seconds"], UTC)
        return cls(started, frozenset(deprecated), frozenset(name for name, value in values.items() if value))


def check_requests(servers: Sequence[ServerMetrics], version: str, now: datetime) -> Iterator[Finding]:
    """Find removed APIs that a client has requested from any of the API servers."""
    if not servers:
        return
    started = min(server.started for server in servers)
    since = f"{started:%Y-%m-%d %H:%M} UTC"
    for api, release in sorted({item for server in servers for item in server.deprecated}):
        if minor(release) <= minor(version):
            yield Finding(
                f"a client has requested {api} since {since}, and Kubernetes {release} no longer serves it",
                "search the audit log for `k8s.io/removed-release`, and update any client that is not part "
                "of Kubernetes; then ignore this check, because only an API server restart resets the metric",
                # The garbage collector and wdrip themselves list kinds that have only an alpha API.
                failed_if("alpha" not in api.rpartition("/")[2]),
            )
    if now - started < MIN_COUNTING_TIME:
        text = f"the API servers have counted requests for removed APIs only since {since}"
        yield Finding(text, "check manually which APIs your infrequent jobs use", Status.WARNING)


def check_alpha_objects(objects: Mapping[ApiResource, Sequence[str]], version: str) -> Iterator[Finding]:
    """Report objects stored in an alpha API. objects: their names, for each resource with no other API."""
    for resource, object_names in objects.items():
        if not object_names:
            continue
        subject = f"{resource.kind} {abbreviate_list(object_names)} is stored as {resource.api_version}"
        command = f"`kubectl delete {resource.plural}.{resource.version}.{resource.group} --all -A`"
        removed_in = REMOVED_APIS.get(resource.api_version)
        if removed_in is not None and removed_in <= minor(version)[1]:
            text = f"{subject}, which Kubernetes 1.{removed_in} can neither read nor delete"
            yield Finding(
                text, f"save what you need, then run {command}, which deletes every {resource.kind}"
            )
        else:
            text = f"{subject}, an alpha API that the new minor version may be unable to read"
            yield Finding(text, "see what the rehearsal reports", Status.WARNING)


def check_served_certificates(servers: Sequence[ServerMetrics]) -> Iterator[Finding]:
    """Find webhook and aggregated API certificates that Go 1.24 and later always reject."""
    for counter in sorted({counter for server in servers for counter in server.counters}):
        for suffix, flaw in _WEAK_CERTIFICATES.items():
            if counter.endswith(suffix):
                peer = "an aggregated API" if "aggregator" in counter else "a webhook"
                yield Finding(
                    f"the certificate of {peer} {flaw} ({counter}), which the new API servers reject",
                    "search the audit log for `invalid-cert.kubernetes.io` and reissue the certificate; "
                    "then ignore this check, because only an API server restart resets the metric",
                )
