"""The script of a rotation on a master. tests/e2e/test_rotation.py runs it with the real kubeadm and etcd."""

import base64

import pytest

from tests.wdrip.security.generations import bundle_when
from wdrip.nodes.rotation_operations import update_credentials
from wdrip.security.machine_files import master_archive, rotation_archive

CURRENT = "/var/lib/kubelet/pki/kubelet-client-current.pem"
PKI = "/etc/kubernetes/pki"
MANIFEST = "/etc/kubernetes/manifests/kube-controller-manager.yaml"
_PROGRAMS = {
    "kubeadm": '[[ ! -e /run/kubeadm-fails ]] && openssl x509 -in "$5/ca.crt" >"$5/$3.crt"',
    "kubectl": "date -u +%FT%T.%NZ",
    "curl": "[[ $* == *readyz* ]] || exit 7",
    "ctr": "[[ $3 == tasks ]] && echo c 1 RUNNING || echo c",
    "sleep": ":",
    "etcdctl": """[[ $* != *"member list" ]] || exec cat /run/members
        [[ ! -e /run/down-$2 ]]""",
}


@pytest.fixture(scope="module")
def archives():
    return (
        master_archive(bundle_when("trusting"), "m1", "192.168.0.1"),
        rotation_archive(bundle_when("issuing"), "m1", "192.168.0.1", is_master=True),
    )


@pytest.fixture
def master(sandbox, archives):
    """The first of three masters, which has received the new generation's certificates."""
    for archive in archives:
        sandbox.unpack(archive)
    for name, text in _PROGRAMS.items():
        sandbox.program(name, f"#!/bin/bash\n{text}\n")
    record = 'echo "$1 ${!#}" >>/run/services; [[ $* != start*etcd ]] || touch /etc/etcd/has-run\n'
    systemctl = sandbox.path("/usr/local/sbin/systemctl").read_text()
    sandbox.program("systemctl", systemctl.replace("\n", f"\n{record}", 1))
    prepared = sandbox.run(f"""set -e
        cd /etc/kubernetes; mkdir manifests
        touch /etc/etcd/etcd.env pki/{{apiserver,apiserver-kubelet-client,front-proxy-client}}.{{crt,key}}
        printf '%s-data: old\\n' certificate-authority client-{{certificate,key}} |
            tee {{admin,kubelet}}.conf
        echo '- --cluster-signing-cert-file={PKI}/ca.crt' >{MANIFEST}
        for n in 1 2 3; do echo "$n, started, m$n, peer, m$n, false"; done >/run/members""")
    assert prepared.code == 0, prepared.output
    return sandbox


def update(master):
    master.run(": >/run/services")
    return master.launch(update_credentials("m1", 2))


def services(master):
    lines = master.path("/run/services").read_text().splitlines()
    return [line for line in lines if line.endswith((" etcd", " kubelet"))]


def test_a_master_restarts_once_and_then_trusts_both_cas(master, archives):
    result, bundle = update(master), bundle_when("issuing")
    assert result.code == 0, result.output
    assert services(master)[:4] == ["stop kubelet", "stop etcd", "start etcd", "start kubelet"]
    admin = dict(
        line.split(": ") for line in master.path("/etc/kubernetes/admin.conf").read_text().splitlines()
    )
    assert base64.b64decode(admin["certificate-authority-data"]).decode() == bundle.ca_bundle
    assert b"PRIVATE KEY" in base64.b64decode(admin["client-key-data"])
    assert master.path(f"{PKI}/signer.pem").read_text() == bundle.cluster_ca.certificate
    assert "signer.pem" in master.path(MANIFEST).read_text()
    assert master.path(f"{PKI}/apiserver.crt").read_text().count("BEGIN") == 2
    assert master.run(f"openssl verify -CAfile {PKI}/signer.pem {CURRENT}").code == 0

    master.unpack(archives[1])
    assert (update(master).code, services(master)) == (0, [])
    assert not master.path("/etc/wdrip/rotation/next.tar").exists()


@pytest.mark.parametrize(
    ("fault", "problem"),
    [
        ("touch /run/down-m3", "would lose its quorum"),
        ("sed -i 3s/false/true/ /run/members", "would lose its quorum"),
        ("rm /run/members", "does not list its members"),
        ("touch /run/kubeadm-fails", "cannot renew apiserver.crt"),
    ],
)
def test_nothing_stops_unless_the_update_is_safe(master, fault, problem):
    master.run(fault)
    result = update(master)
    assert result.code == 1 and problem in result.output, result.output
    assert services(master) == []
    assert master.path(f"{PKI}/ca.crt").read_text() == bundle_when("trusting").ca_bundle


def test_a_failed_update_starts_the_services_and_the_next_one_repairs_the_member(master):
    master.run("mkdir /etc/etcd/pki/server.key.new")
    assert update(master).code != 0
    assert services(master)[-2:] == ["start etcd", "start kubelet"]

    master.run("rm -r /etc/etcd/pki/server.key.new /run/members")
    assert update(master).code == 0
    assert master.path(f"{PKI}/ca.crt").read_text() == bundle_when("issuing").ca_bundle
