import pytest

from wdrip.errors import InvalidInput
from wdrip.package.versions import COMPANIONS, companions, minor_of


def test_1_20_and_every_minor_from_1_34_to_1_37_is_in_the_table() -> None:
    assert list(COMPANIONS) == ["1.20", "1.34", "1.35", "1.36", "1.37"]


def test_etcd_is_of_the_minor_that_kubeadm_of_that_version_starts() -> None:
    # DefaultEtcdVersion of kubeadm 1.34.4, 1.35.4, 1.36.3 and 1.37.3.
    kubeadm = {"1.34": "3.6.5", "1.35": "3.6.6", "1.36": "3.6.8", "1.37": "3.7.0"}
    assert {minor: minor_of(companions(f"{minor}.0").etcd) for minor in kubeadm} == {
        minor: minor_of(etcd) for minor, etcd in kubeadm.items()
    }


def test_runtime_of_1_20_still_speaks_v1alpha2_and_every_later_one_is_containerd_2() -> None:
    assert companions("1.20.2").containerd.startswith("1.")
    assert all(
        companions(f"{minor}.0").containerd.startswith("2.") for minor in COMPANIONS if minor != "1.20"
    )


def test_every_version_of_a_minor_has_the_same_companions() -> None:
    assert companions("1.37.0") == companions("1.37.12") == COMPANIONS["1.37"]


@pytest.mark.parametrize("version", ["1.33.9", "1.38.0", "1.3.7", "2.37.0"])
def test_unknown_minor_is_rejected_with_the_known_ones(version: str) -> None:
    with pytest.raises(InvalidInput, match=r"1\.20, 1\.34, 1\.35, 1\.36, 1\.37"):
        companions(version)
