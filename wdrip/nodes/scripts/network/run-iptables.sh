#!/bin/bash
# Runs the iptables command by whose name it is called: the machine's own if one has been installed since, or else the
# package's, with the loader and libraries that it was built for.
for name in {/usr,}/{sbin,bin}/"${0##*/}"; do
    [[ ! -x $name || $name -ef $0 ]] || exec "$name" "$@"
done
target=/usr/local/lib/wdrip/iptables
XTABLES_LIBDIR=$target/xtables exec "$target/ld-linux-x86-64.so.2" --library-path "$target" "$target/multi" "${0##*/}" "$@"
