#!/bin/bash
# Gives a machine the iptables of kube-proxy's image. Needs image-layers.sh.
#
# wdrip's image and the official ones (images/build/{debian,distroless}-iptables in kubernetes/release) all have Debian's
# files. Their own `iptables` is not used: it may be a wrapper that works only inside the container.

# install_iptables ARCHIVE
install_iptables() {
    local target=/usr/local/lib/wdrip/iptables image=$1.d layers name
    open_image "$1" "$image"
    for name in $layers; do
        tar --extract --file "$image/$name" --directory "$image" --no-same-owner --exclude={dev,usr/local,usr/share}
    done
    rm -rf "$target"
    write_file "$target/run" 755 <<<"$WDRIP_RUN_IPTABLES" >/dev/null
    # An image may have two builds of libc. The one in /lib belongs to the loader, so it is copied last.
    for name in "$image"/{usr/sbin/xtables-*-multi,{usr/,}lib/x86_64-linux-gnu/{*.so*,xtables}}; do
        [[ ! -e $name ]] || cp -a --remove-destination "$name" "$target"
    done
    rm -rf "$image"
    ln -s run "$target/iptables"
    # kube-proxy follows this choice, because it looks for the kubelet's chains.
    for name in nft legacy ''; do
        [[ -n $name ]] || fail 1 "this machine's image lacks iptables, and the package's does not work here; choose another image"
        ln -sf "xtables-$name-multi" "$target/multi"
        ! unshare --net "$target/iptables" -w -t nat -A POSTROUTING -m comment --comment probe -j MASQUERADE || break
    done
    say "note: this machine's image lacks iptables; it gets the package's ($name)"
    # `iptables` comes last: a later run takes it as proof that the rest is on disk.
    sync_paths "$target"
    for name in ip{6,}tables{-save,-restore,}; do
        ln -sf "$target/run" "/usr/local/bin/$name"
    done
}
