#!/bin/bash
# Reports whether this machine still has its member's write-ahead log. Without it the member cannot come back.
if compgen -G "/var/lib/etcd/member-data/member/wal/*.wal" >/dev/null; then
    echo "etcd data: there"
elif [[ -e /etc/systemd/system/wdrip-mount-disks.service ]] && ! systemctl is-active --quiet wdrip-mount-disks; then
    echo "etcd data: its disk is not mounted"
else
    echo "etcd data: gone"
fi
