"""The software packages in the bucket, as tables."""

from typing import TYPE_CHECKING

from starters.client.session import NOT_UNDERSTOOD
from starters.view.tables import table
from wdrip.models.base.version import parse_version

if TYPE_CHECKING:
    from wdrip.models.package import PackageIndex


def package_table(index: "PackageIndex", output: str) -> str:
    head = ("KUBERNETES", "ETCD", "CONTAINERD", "RUNC", "CNI", "COREDNS", "FROM", "SIZE", "NAME")
    rows = []
    for entry in sorted(index.packages, key=lambda each: parse_version(each.versions.kubernetes)):
        versions = entry.versions
        size = f"{entry.size / 1e6:.0f} MB"
        components = (
            versions.kubernetes,
            versions.etcd,
            versions.containerd,
            versions.runc,
            versions.cni,
            versions.coredns or "-",
        )
        rows.append((*components, entry.origin, size, entry.name))
    rows += [("-", "-", "-", "-", "-", "-", "-", "-", NOT_UNDERSTOOD)] * len(index.not_understood)
    return table(head, rows, output)


def addon_table(index: "PackageIndex", output: str) -> str:
    rows = [(addon.version, f"{addon.size / 1e6:.0f} MB", addon.name) for addon in index.addons]
    return table(("VERSION", "SIZE", "ADD-ON"), rows, output)
