"""What machines say of their certificates, and a kubelet's that ended while its machine was off: by real
OpenSSL."""

import base64
from datetime import UTC, datetime, timedelta

from tests.wdrip.nodes.sandbox import Sandbox
from wdrip.nodes.etcd_operations import list_etcd_members
from wdrip.nodes.operations import lacks_kubelet_certificate, renew_certificates, restart_services
from wdrip.nodes.reports import parse_earliest_expiry
from wdrip.security import pki
from wdrip.security.bundle import SecretsBundle
from wdrip.security.machine_files import kubelet_archive, master_archive

FOLDER = "/var/lib/kubelet/pki"
CURRENT = f"{FOLDER}/kubelet-client-current.pem"


def with_certificate(sandbox: Sandbox, bundle: SecretsBundle, lifetime: timedelta) -> None:
    """As a kubelet keeps it: a link to the latest of its certificates."""
    pair = pki.issue_client(bundle.cluster_ca, "system:node:n1", ("system:nodes",), lifetime)
    sandbox.run(f"mkdir -p {FOLDER} && ln -sfn kubelet-client-1.pem {CURRENT}")
    sandbox.path(f"{FOLDER}/kubelet-client-1.pem").write_text(pair.certificate + pair.key, encoding="utf-8")


def test_expired_kubelet_certificate_is_reported_and_replaced(
    sandbox: Sandbox, bundle: SecretsBundle
) -> None:
    for program in ("ctr", "kubeadm"):
        sandbox.program(program, "#!/bin/bash\n")
    with_certificate(sandbox, bundle, timedelta(minutes=1))
    assert not lacks_kubelet_certificate(sandbox.launch(restart_services()).output)

    with_certificate(sandbox, bundle, timedelta(minutes=-1))
    authority = sandbox.path("/etc/kubernetes/pki/apiserver.crt")
    sandbox.run("mkdir -p /etc/kubernetes/pki")
    authority.write_text(bundle.cluster_ca.certificate, encoding="utf-8")
    for operation in (restart_services(), renew_certificates()):
        result = sandbox.launch(operation)
        assert result.code == 0, result.output
        assert lacks_kubelet_certificate(result.output)

    sandbox.unpack(kubelet_archive(bundle, "n1"))
    result = sandbox.launch(restart_services())
    assert result.code == 0 and not lacks_kubelet_certificate(result.output), result.output
    shown = sandbox.run(
        f"test -L {CURRENT} && openssl x509 -noout -subject -in {CURRENT}; ls {FOLDER}"
    ).output
    assert "CN = system:node:n1" in shown
    assert "kubelet.client.pem" not in shown
    assert sandbox.run(f"openssl rsa -noout -check -in {CURRENT}").code == 0


def test_a_master_lists_every_certificate_that_a_cluster_depends_on(
    sandbox: Sandbox, bundle: SecretsBundle
) -> None:
    sandbox.unpack(master_archive(bundle, "n1", "192.168.0.77"))
    with_certificate(sandbox, bundle, timedelta(days=300))
    pair = pki.issue_client(bundle.cluster_ca, "admin", (), timedelta(days=200))
    for name in ("apiserver", "apiserver-kubelet-client", "front-proxy-client"):
        sandbox.path(f"/etc/kubernetes/pki/{name}.crt").write_text(pair.certificate, encoding="utf-8")
    data = base64.b64encode(pair.certificate.encode()).decode()
    for name in ("admin", "controller-manager", "scheduler"):
        text = f"    client-certificate-data: {data}\n"
        sandbox.path(f"/etc/kubernetes/{name}.conf").write_text(text, encoding="utf-8")
    # The API server has run for 340 days: whoever renewed the files did not restart it.
    sandbox.program(
        "ps", f'#!/bin/bash\n[[ $* == *kube-apiserver* ]] || exec /bin/ps "$@"\necho {340 * 86_400}\n'
    )
    found = parse_earliest_expiry(sandbox.launch(list_etcd_members()).output, datetime.now(UTC))
    assert found is not None
    assert (found.file, (found.ends - datetime.now(UTC)).days) == ("kube-apiserver", 24)
    assert {path.removeprefix("/etc/") for path in found.every} == {
        *(f"kubernetes/{name}.conf" for name in ("admin", "controller-manager", "scheduler")),
        *(f"kubernetes/pki/{name}.crt" for name in ("apiserver", "apiserver-kubelet-client", "ca")),
        *(f"kubernetes/pki/{name}.crt" for name in ("front-proxy-client", "front-proxy-ca")),
        "kubernetes/pki/apiserver-etcd-client.crt",
        *(f"etcd/pki/{name}.crt" for name in ("ca", "server", "peer")),
        CURRENT,
        f"{FOLDER}/kubelet.crt",
        "kube-apiserver",
    }


def test_certificates_are_read_again_only_when_one_has_changed(
    sandbox: Sandbox, bundle: SecretsBundle
) -> None:
    def days_left() -> int:
        found = parse_earliest_expiry(sandbox.launch(list_etcd_members()).output, datetime.now(UTC))
        assert found is not None
        return (found.ends - datetime.now(UTC)).days

    sandbox.program("openssl", '#!/bin/bash\necho read >>/run/openssl\nexec /usr/bin/openssl "$@"\n')
    sandbox.program("date", '#!/bin/bash\n[[ $1 == +%F-%H ]] || exec /bin/date "$@"\n')
    sandbox.run("mkdir -p /etc/kubernetes/pki")
    for days in (200, 100):
        pair = pki.issue_client(bundle.cluster_ca, "api", (), timedelta(days=days, hours=1))
        sandbox.path("/etc/kubernetes/pki/apiserver.crt").write_text(pair.certificate, encoding="utf-8")
        assert [days_left(), days_left()] == [days, days]
    assert sandbox.path("/run/openssl").read_text(encoding="utf-8").split() == ["read", "read"]


def test_renewal_needs_no_api_server_and_restarts_it_last(
    sandbox: Sandbox,
) -> None:
    sandbox.program(
        "kubeadm", '#!/bin/bash\n[[ $4 == --kubeconfig && ! -e $5 ]] && echo "$3" >>/run/renewed\n'
    )
    sandbox.program(
        "ctr", '#!/bin/bash\n[[ $4 == kill ]] || exec echo "${6##*==}"\necho "$7 $6" >>/run/killed\n'
    )
    for program in ("openssl", "kubectl"):
        sandbox.program(program, "#!/bin/bash\n")
    result = sandbox.launch(renew_certificates())
    assert result.code == 0, result.output
    assert set(sandbox.path("/run/renewed").read_text(encoding="utf-8").split()) == {
        *("apiserver", "apiserver-kubelet-client", "front-proxy-client"),
        *("admin.conf", "controller-manager.conf", "scheduler.conf"),
    }
    assert sandbox.path("/run/killed").read_text(encoding="utf-8").splitlines() == [
        "kube-controller-manager SIGTERM",
        "kube-scheduler SIGTERM",
        "kube-apiserver SIGTERM",
        "kube-apiserver SIGKILL",
    ]
