"""The image layer of a binary that sets packet filters, such as kube-proxy, with the tools that it calls."""

from pathlib import Path

from wdrip.package.archive import Member, tree_members

TOOLS = (
    "busybox-static",
    "conntrack",
    "ipset",
    "iptables",
    "libbsd0",
    "libc6",
    "libedit2",
    "libgmp10",
    "libip4tc2",
    "libip6tc2",
    "libipset13",
    "libjansson4",
    "libmd0",
    "libmnl0",
    "libnetfilter-conntrack3",
    "libnfnetlink0",
    "libnftables1",
    "libnftnl11",
    "libtinfo6",
    "libxtables12",
    "nftables",
)
"""Debian packages whose files the layer holds: iptables, nft, ipset, conntrack, their libraries, a shell."""

_EXCLUDED = ("usr/share/", "usr/lib/x86_64-linux-gnu/gconv/", "etc/", "usr/include/")
"""Documentation, character sets and configuration that none of the tools reads."""

_PROTOCOLS = b"tcp 6 TCP\nudp 17 UDP\nsctp 132 SCTP\n"
"""/etc/protocols. Without it nft lists `6` where kube-proxy wrote `tcp`. At its next full sync, kube-proxy
then considers its own entries stale and removes them, and no Service responds any more."""

_START = Path(__file__).with_name("with-iptables.sh")


def packet_filter_layer(tools: Path, binary: Path, name: str) -> dict[str, Member]:
    """Return the layer: the unpacked Debian packages in `tools`, and the binary as `/usr/local/bin/NAME`."""
    layer = {path: member for path, member in tree_members(tools).items() if not path.startswith(_EXCLUDED)}
    for applet in ("sh", "grep"):
        layer[f"bin/{applet}"] = Member(link="busybox")
    for backend in ("nft", "legacy"):
        for family in ("iptables", "ip6tables"):
            for tool in ("", "-save", "-restore"):
                path = f"usr/local/lib/iptables/{backend}/{family}{tool}"
                layer[path] = Member(link=f"/usr/sbin/{family}-{backend}{tool}")
    layer[f"usr/local/lib/{name}"] = Member(binary, mode=0o755)
    layer[f"usr/local/bin/{name}"] = Member(_START, mode=0o755)
    layer["etc/protocols"] = Member(_PROTOCOLS)
    # Directories that a runtime mounts over must exist in a layer that brings no base system.
    layer["etc/hosts"] = Member(b"")
    return layer
