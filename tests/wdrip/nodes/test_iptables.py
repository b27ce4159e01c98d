"""A machine without iptables gets it from kube-proxy's image."""

import pytest

from tests.wdrip.nodes.proxy_image import FAILS, LAYOUTS, PROXY, TARGET, install_from

pytestmark = pytest.mark.usefixtures("without_boot_preparations")


@pytest.mark.parametrize("layers", LAYOUTS.values(), ids=LAYOUTS)
def test_a_machine_without_iptables_gets_it_from_the_package(sandbox, layers):
    install_from(sandbox, layers)
    for family in ("iptables", "ip6tables"):
        for command in (family, f"{family}-save", f"{family}-restore"):
            assert sandbox.run(f"{command} -w").output == f"nft {command} -w\n"
    assert sandbox.run("find /var/lib/wdrip/package -name 'kube-proxy*'").output == ""


def test_a_kernel_without_nftables_gets_the_legacy_back_end(sandbox):
    install_from(sandbox, [*LAYOUTS["wdrip"], {"usr/sbin/xtables-nft-multi": FAILS}], control_plane=False)
    assert sandbox.run("iptables").output == "legacy iptables\n"


def test_an_iptables_that_does_not_work_fails_the_step_and_is_not_installed(sandbox):
    with pytest.raises(AssertionError, match="ERROR: this machine's image lacks iptables"):
        install_from(sandbox, [PROXY])
    assert sandbox.run("command -v iptables").code == 1


def test_a_machine_with_iptables_gets_no_other(sandbox):
    sandbox.program("iptables", "#!/bin/bash\n")
    install_from(sandbox, LAYOUTS["wdrip"])
    assert not sandbox.path(TARGET).exists()


def test_an_iptables_that_is_installed_later_takes_over(sandbox):
    install_from(sandbox, LAYOUTS["wdrip"])
    assert sandbox.run("ln -s /usr/local/bin/iptables /usr/sbin; iptables -S").output == "nft iptables -S\n"
    assert sandbox.run("ln -sf /bin/echo /usr/sbin/iptables; iptables -S").output == "-S\n"


def test_the_files_of_an_interrupted_run_are_replaced(sandbox):
    sandbox.run(f"mkdir -p {TARGET}; touch {TARGET}/{{run,iptables,libc.so.6}} /usr/local/bin/iptables-save")
    install_from(sandbox, LAYOUTS["wdrip"])
    assert sandbox.run("iptables-save").output == "nft iptables-save\n"
