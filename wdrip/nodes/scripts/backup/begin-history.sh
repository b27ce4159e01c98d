#!/bin/bash
# Makes the recorders continue the newest snapshot in a new history, because etcd has gone back to older data.
if ! read_cluster_id || ! etcd_at "$LOCAL_ETCD" put "$HISTORY_KEY" "${cluster:?} $WDRIP_HISTORY" >/dev/null; then
    fail "$NOT_IN_TIME" "etcd did not accept the id of the new history"
fi
