"""Whether the account's quota has room for the machines that run beside those that they replace."""

from collections.abc import Iterator, Mapping

from wdrip.planning.change.preflight.report import Problem


def count_master_vcpus(new: int, old: list[int]) -> int:
    """Return the most vCPUs needed beyond today's: each new master starts before an old one leaves."""
    extra = peak = 0
    for size in sorted(old):
        peak = max(peak, extra + new)
        extra += new - size
    return peak


def check_quota(needs: Mapping[str, int], used: int, quota: int) -> Iterator[Problem]:
    """needs: vCPUs by what needs them, e.g. `the masters`."""
    for subject, vcpus in needs.items():
        if vcpus and used + vcpus > quota:
            yield Problem(
                f"{used} of the account's {quota} pay-as-you-go vCPUs in this region are used, and replacing "
                f"{subject} needs {vcpus} more",
                "request more quota in the Quota Center, or release machines",
            )
