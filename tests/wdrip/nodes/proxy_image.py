"""Stand-ins for kube-proxy's image, in each layout that it has.

The official layouts follow images/build/{debian,distroless}-iptables in kubernetes/release.
"""

import io
import json
import tarfile

from tests.wdrip.nodes.installed_package import TODAY, install

LIB, LOADER = "lib/x86_64-linux-gnu", "ld-linux-x86-64.so.2"
TARGET = "/usr/local/lib/wdrip/iptables"

# Bytes are a file, and a string is a link. The loader runs the program only if it finds all that it needs.
_LOAD = b"""#!/bin/bash
[[ $(<"$2/libc.so.6") == libc && -s $2/libxtables.so.12 && -s $XTABLES_LIBDIR/libxt_comment.so ]] &&
    exec "${@:3}"
"""
FAILS = b"#!/bin/bash\nexit 4\n"
_LIBC = {f"{LIB}/{LOADER}": _LOAD, f"{LIB}/libc.so.6": b"libc", f"lib64/{LOADER}": f"/{LIB}/{LOADER}"}
_TOOLS = {
    "usr/sbin/xtables-nft-multi": b'#!/bin/bash\necho nft "$@"\n',
    "usr/sbin/xtables-legacy-multi": b'#!/bin/bash\necho legacy "$@"\n',
    f"usr/{LIB}/libxtables.so.12": "libxtables.so.12.7.0",
    f"usr/{LIB}/libxtables.so.12.7.0": b"library",
    f"usr/{LIB}/xtables/libxt_comment.so": b"extension",
}
_WRAPPER = {"usr/sbin/iptables-wrapper": FAILS, "usr/sbin/iptables": "/etc/alternatives/iptables"}
PROXY = {"usr/local/bin/kube-proxy": b"binary"}
LAYOUTS = {
    "wdrip": [_LIBC | _TOOLS | PROXY],
    "debian": [
        _LIBC | {f"{LIB}/{LOADER}": "ld-2.28.so", f"{LIB}/ld-2.28.so": _LOAD},
        _TOOLS,
        _WRAPPER | {"var/lib/apt/.wh.lists": b""},
        PROXY,
    ],
    "distroless 12": [_LIBC | _TOOLS | _WRAPPER | {f"usr/{LIB}/libc.so.6": b"another build"}, PROXY],
    "distroless 13": [{"lib": "usr/lib"} | {f"usr/{path}": _LIBC[path] for path in _LIBC} | _TOOLS, PROXY],
}


def archive(members):
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        for name, content in members.items():
            header = tarfile.TarInfo(name)
            if isinstance(content, str):
                header.type, header.linkname = tarfile.SYMTYPE, content
                tar.addfile(header)
            else:
                header.size, header.mode = len(content), 0o755
                tar.addfile(header, io.BytesIO(content))
    return packed.getvalue()


def hide_hosts_iptables(machine):
    """Also keeps what a test writes to /usr/sbin from the host."""
    done = machine.run(
        "mkdir -p /mnt/sbin/{upper,work} && mount -t overlay sandbox "
        "-o lowerdir=/usr/sbin,upperdir=/mnt/sbin/upper,workdir=/mnt/sbin/work /usr/sbin && "
        "rm -f /usr/sbin/ip{,6}tables*"
    )
    assert done.code == 0, done.output


def install_from(machine, layers, **options):
    hide_hosts_iptables(machine)
    files = {f"blobs/sha256/{number}": archive(layer) for number, layer in enumerate(layers)}
    image = archive(files | {"manifest.json": json.dumps([{"Layers": list(files)}]).encode()})
    return install(machine, TODAY, "tmpfs", container=True, proxy_image=image, **options)
