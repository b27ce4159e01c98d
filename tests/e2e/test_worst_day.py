"""What has cost others their control planes, each cause made on real machines.

One cluster goes through all of it; every test leaves it healthy.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta

import pytest

from tests.e2e.fault import tolerated
from tests.e2e.live_cluster import JOINED_SECONDS, LiveCluster
from tests.e2e.serving import back_up, serving_cluster
from tests.e2e.stack import Stack
from tests.e2e.writer import Writer
from tests.localcloud.machines.hang import hang

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1500)]

NAME = "worst-day"

_CERTIFICATE_ENDS = """
set -e
cd "$(mktemp -d)"
pki=/etc/kubernetes/pki
: >index
printf '%s\\n' '[own]' database=index new_certs_dir=. rand_serial=yes default_md=sha256 \\
    copy_extensions=copy policy=any '[any]' commonName=supplied >config
openssl x509 -x509toreq -copy_extensions copy -in $pki/apiserver.crt -key $pki/apiserver.key -out request
openssl ca -batch -notext -config config -name own -cert $pki/ca.crt -keyfile $pki/ca.key -in request \\
    -startdate 20200101000000Z -enddate {end:%Y%m%d%H%M%S}Z -out certificate
cp certificate $pki/apiserver.crt
"""
"""The API server reads the file again by itself."""

_PARTITION = """
set -e
for ports in --dports --sports; do
    iptables {action} INPUT --in-interface eth0 -p tcp --match multiport $ports 2379,2380 --jump DROP
    iptables {action} OUTPUT --out-interface eth0 -p tcp --match multiport $ports 2379,2380 --jump DROP
done
"""

_QUOTA = """
sed --in-place 's/^ETCD_QUOTA_BACKEND_BYTES=.*/ETCD_QUOTA_BACKEND_BYTES={size}/' /etc/etcd/etcd.env
systemctl restart etcd
"""
_FILL = """
until etcdctl alarm list | grep NOSPACE; do
    head -c 1000000 /dev/urandom | etcdctl put /filler >/dev/null || true
done
"""
"""With former revisions of one key, as a controller does that writes in a loop."""


@pytest.fixture(scope="module")
def cluster(stack: Stack, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    """One master and one worker."""
    with serving_cluster(stack, tmp_path_factory.mktemp("worst-day"), NAME) as found:
        yield found


@pytest.fixture
def three(cluster: LiveCluster) -> LiveCluster:
    """The same cluster with three healthy masters."""
    cluster.scale_masters(3)
    cluster.await_healthy(3)
    return cluster


def test_expired_certificate_is_renewed_without_a_recovery(cluster: LiveCluster) -> None:
    since = datetime.now(UTC)
    (master,) = cluster.masters()
    # Connections that are open outlive the certificate; those of a machine that was off do not.
    cluster.succeed(master.instance_id, _CERTIFICATE_ENDS.format(end=since) + "pkill -9 kube-apiserver")
    cluster.await_step(master.instance_id, "RenewCertificates", since)
    cluster.await_healthy(1)
    assert cluster.steps(since) == ["RenewCertificates"]


def test_a_certificate_with_two_minutes_left_is_renewed_before_masters_join(cluster: LiveCluster) -> None:
    since = datetime.now(UTC)
    (master,) = cluster.masters()
    with Writer(cluster.kubeconfig) as writer:
        cluster.succeed(master.instance_id, _CERTIFICATE_ENDS.format(end=since + timedelta(minutes=2)))
        cluster.scale_masters(3)
        cluster.await_masters(3, 2 * JOINED_SECONDS)
    assert writer.lost() == []
    steps = cluster.steps(since)
    assert steps.index("RenewCertificates") < steps.index("JoinEtcd")
    assert cluster.served_until(master.instance_id) > since + timedelta(days=360)


def test_a_full_etcd_takes_writes_again_by_itself(three: LiveCluster) -> None:
    # No leader lease is renewed while etcd is full, so the first pass afterwards may restart the controllers.
    with _quota(three, 48 * 1024**2), tolerated(three, "Defragment", "RestartControllers") as fault:
        three.with_etcdctl(_FILL)
        fault.tell("etcd is full")
        three.stack.until(
            lambda: "NOSPACE" not in three.with_etcdctl("etcdctl alarm list"), 420, "the alarm's end"
        )
        three.kubectl("create", "configmap", "after-the-alarm")
    assert "Defragment" in fault.steps()


def test_the_oldest_master_that_is_cut_off_serves_nobody_and_delays_no_backup(three: LiveCluster) -> None:
    oldest, *others = three.masters()
    addresses = {other.private_ip for other in others}
    with tolerated(three) as fault:
        three.succeed(oldest.instance_id, _PARTITION.format(action="--insert"))
        try:
            fault.await_out_of_service(240)
            three.stack.until(lambda: three.serving(addresses) == addresses, 60, "only the others to serve")
            date = back_up(three)
            fault.tell("backed up")
        finally:
            three.succeed(oldest.instance_id, _PARTITION.format(action="--delete"))
    assert date in three.stack.wdrip("backup", "verify", NAME, "--backup", date).err


def test_the_first_of_three_masters_that_hangs_is_rebooted(three: LiveCluster) -> None:
    since, first = datetime.now(UTC), three.masters()[0].instance_id
    with tolerated(three, "Drain", "Reboot") as fault:
        hang(three.stack.state / "cloud", first)
        fault.await_out_of_service(240)
        three.await_step(first, "Reboot", since)
        fault.tell("rebooted")


@contextmanager
def _quota(cluster: LiveCluster, size: int) -> Iterator[None]:
    """etcd's database may have so many bytes, until the block ends."""
    for master in cluster.masters():
        cluster.succeed(master.instance_id, _QUOTA.format(size=size))
    try:
        yield
    finally:
        for item in cluster.masters():
            cluster.succeed(item.instance_id, _QUOTA.format(size=8 * 1024**3))
