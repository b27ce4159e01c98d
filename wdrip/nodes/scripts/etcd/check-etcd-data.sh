#!/bin/bash
# Reports whether this machine still has its member's write-ahead log. Without it the member cannot come back.
if compgen -G "/var/lib/etcd/member-data/member/wal/*.wal" >/dev/null; then
    echo "etcd data: there"
else
    echo "etcd data: gone"
fi
