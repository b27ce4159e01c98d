"""What a rehearsal reports, from the inventories of the two versions."""

import base64
import gzip
import json
from datetime import UTC, datetime

import pytest

from activities.change.rehearsal import parse_inventory
from starters.view.change import format_report
from tests.world.stocked import PACKAGE
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.change.rehearsal import MAX_FINDINGS
from wdrip.models.cluster.record import Versions
from wdrip.planning.change.rehearsal import judge_rehearsal, require_next_version

PLAIN = """\
component kubeadm
component etcd
component kube-apiserver
served nodes v1
served services v1
served deployments.apps apps/v1
served customresourcedefinitions.apiextensions.k8s.io apiextensions.k8s.io/v1
keys minions 3
keys services/specs 2
keys deployments 4
keys apiextensions.k8s.io/customresourcedefinitions 1
keys ranges 2
keys masterleases 1
"""
WIDGETS = (
    "crd widgets.example.com Webhook\nserved widgets.example.com example.com/v1\nkeys example.com/widgets 5\n"
)
POD_GROUPS = "served podgroups.scheduling.k8s.io scheduling.k8s.io/v1alpha2\n"


def encode(text):
    return base64.b64encode(gzip.compress(text.encode())).decode()


def judge(old="", new="", both="", base=PLAIN):
    before = parse_inventory("1.36.8", encode(PLAIN + both + old))
    after = parse_inventory("1.37.3", encode(base + both + new))
    return judge_rehearsal(before, after, "20211002-1024", datetime.now(UTC))


def unreadable(name, message):
    return f"unreadable {name} 500 {json.dumps({'message': message})}\n"


def test_a_plain_cluster_passes_and_only_served_keys_count_as_objects():
    report = judge()
    assert (report.passed, report.objects, report.warnings, report.not_rehearsed) == (True, 10, (), ())
    assert report.started == ("kubeadm", "etcd", "kube-apiserver")


def test_an_api_server_that_does_not_start_is_the_only_finding():
    failed = 'component kube-apiserver "command failed" err="unrecognized feature gate: SidecarContainers"\n'
    report = judge(base=f"component kubeadm\ncomponent etcd\n{failed}")
    assert report.failures == ("kube-apiserver does not start: unrecognized feature gate: SidecarContainers",)
    assert (report.objects, report.warnings, report.not_rehearsed) == (0, (), ())
    assert report.summary.endswith("SidecarContainers")


def test_nothing_passes_without_an_api_server_even_if_the_old_one_fails_too():
    failed = "component kube-apiserver open /etc/by-hand: no such file\n"
    assert not judge(old=failed, base=failed).passed


@pytest.mark.parametrize(
    ("old", "new", "passed"),
    [
        ("", "plugin/forward: not an IP address", False),
        ("plugin/tls: no such file", "plugin/tls: no such file", True),
        ("Unknown directive 'own'", "Unknown directive 'own'", False),
    ],
)
def test_a_component_that_starts_with_neither_version_fails_only_for_an_unknown_setting(old, new, passed):
    report = judge(f"component coredns {old}\n", f"component coredns {new}\n")
    (finding,) = report.not_rehearsed if passed else report.failures
    assert (report.passed, finding.endswith(new)) == (passed, True)


def test_a_pool_is_named_only_for_an_error_of_its_own():
    report = judge(new="component kubelet shared\ncomponent kubelet/a shared\ncomponent kubelet/b own\n")
    assert report.failures == (
        "kubelet does not start: shared",
        "the kubelet of NodePool b does not start: own",
    )


def test_objects_of_a_removed_api_fail_even_beside_a_crd_with_the_same_plural():
    crd = "crd podgroups.example.com None\nserved podgroups.example.com example.com/v1\n"
    (failure,) = judge(old=POD_GROUPS, both=f"{crd}keys podgroups 1\n").failures
    assert failure.startswith("podgroups.scheduling.k8s.io is no longer served, but has objects (1)")


def test_a_removed_api_without_objects_and_older_leftovers_are_warnings():
    report = judge(old=POD_GROUPS, both="keys podsecuritypolicy 2\n")
    assert report.passed
    assert "/registry/podsecuritypolicy (2)" in report.warnings[0]
    assert report.warnings[1].startswith("scheduling.k8s.io/v1alpha2 no longer serves podgroups")


def test_a_list_that_fails_stops_the_upgrade_only_if_it_worked_before():
    broken = unreadable("deployments.apps", "no kind is registered")
    assert judge(new=broken).failures == ("deployments.apps can no longer be listed: no kind is registered",)
    report = judge(both=broken)
    assert (report.passed, len(report.warnings), report.objects) == (True, 1, 6)


@pytest.mark.parametrize("side", ["new", "both"])
def test_what_needs_a_webhook_is_not_rehearsed_and_never_a_failure(side):
    lines = {"old": "", "new": "", "both": f"{WIDGETS}admission policy\naggregated metrics.k8s.io/v1beta1\n"}
    lines[side] += unreadable("widgets.example.com", "conversion webhook for example.com/v1beta1 failed")
    report = judge(**lines)
    assert (report.passed, report.warnings, report.objects) == (True, (), 10)
    assert report.not_rehearsed == (
        "objects that need their conversion webhook: widgets.example.com",
        "admission webhooks: policy",
        "aggregated APIs: metrics.k8s.io/v1beta1",
    )


def test_a_report_is_bounded_and_prints_a_users_text_as_text():
    report = judge(new="".join(f"component kubelet/p{number} \x1b[2J{'x' * 999}\n" for number in range(500)))
    assert (len(report.failures), report.failures[-1]) == (MAX_FINDINGS, "and 481 more")
    assert len(report.model_dump_json()) < 10_000
    printed = format_report(report)
    assert printed.splitlines()[0].endswith("FAILED")
    assert "\x1b" not in printed


def test_an_inventory_whose_end_is_missing_gives_no_verdict():
    with pytest.raises(PermanentError, match="incomplete"):
        parse_inventory("1.37.3", encode(PLAIN)[:-8])


@pytest.mark.parametrize(
    ("kubernetes", "etcd", "problem"),
    [
        ("1.20.2", "3.6.8", "too old"),
        ("1.35.4", "3.6.8", "Kubernetes 1.37.3 cannot start"),
        ("1.38.0", "3.7.4", "Kubernetes 1.37.3 cannot start"),
        ("1.36.8", "3.5.31", "etcd 3.7.4 cannot start"),
    ],
)
def test_a_version_that_cannot_follow_is_refused(kubernetes, etcd, problem):
    wanted = PACKAGE.versions.model_copy(update={"kubernetes": "1.37.3", "etcd": "3.7.4"})
    require_next_version(Versions(kubernetes="1.36.8", etcd="3.6.8", runtime=""), wanted)
    with pytest.raises(InvalidInput, match=problem):
        require_next_version(Versions(kubernetes=kubernetes, etcd=etcd, runtime=""), wanted)
