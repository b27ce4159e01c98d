"""Parsing a master's certificate report."""

from datetime import UTC, datetime

from wdrip.nodes.reports import parse_earliest_expiry

NOW = datetime(2026, 12, 21, tzinfo=UTC)


def line(days: int, path: str) -> str:
    return f"wdrip-certificate {int(NOW.timestamp()) + days * 86_400} {int(NOW.timestamp())} {path}"


def test_earliest_expiry_is_of_a_renewed_certificate_and_all_are_listed() -> None:
    paths = {
        "/etc/kubernetes/kubelet.conf": 1,
        "/etc/etcd/pki/server.crt": 2,
        "/etc/kubernetes/pki/ca.crt": 3,
        "/etc/kubernetes/pki/apiserver.crt": 40,
        "/etc/kubernetes/scheduler.conf": 30,
    }
    found = parse_earliest_expiry("\n".join(line(days, path) for path, days in paths.items()), NOW)
    assert found is not None
    assert (found.file, (found.ends - NOW).days, found.written) == ("/etc/kubernetes/scheduler.conf", 30, NOW)
    assert {path: (ends - NOW).days for path, ends in found.every.items()} == paths
    assert parse_earliest_expiry("no certificate", NOW) is None
