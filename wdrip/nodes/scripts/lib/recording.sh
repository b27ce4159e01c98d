#!/bin/bash
# The recorders' credential and history. They are stored in etcd, so that one command reaches every master. Needs etcd.sh.
BACKUP_KEY=/etc/wdrip/backup.key
HISTORY_KEY=${WDRIP_PREFIX}history

# crypt -e|-d KEY: encrypts or decrypts standard input. echo is a builtin, so the key appears in no process's arguments.
crypt() {
    openssl enc "$1" -aes-256-cbc -md sha256 -pass fd:9 9< <(echo "$2") 2>/dev/null
}

# Sets `cluster` to etcd's cluster id.
read_cluster_id() {
    cluster=$(etcd_at "$LOCAL_ETCD" endpoint status --write-out=json 2>/dev/null | etcd_number cluster_id) &&
        printf -v cluster %016x "$cluster"
}

# Sets `history`, which is the cluster id until wdrip begins a new history, and etcd's `revision`. Needs no quorum.
# shellcheck disable=SC2034 # The including script reads them.
read_history() {
    local response
    response=$(etcd_at "$LOCAL_ETCD" get "$HISTORY_KEY" --consistency=s --write-out=fields) || return
    history=$cluster history_revision=0
    [[ ! $response =~ \"Value\"\ :\ \"$cluster\ ([0-9a-f]+) ]] || history=${BASH_REMATCH[1]}
    [[ ! $response =~ \"ModRevision\"\ :\ ([0-9]+) ]] || history_revision=${BASH_REMATCH[1]}
    [[ $response =~ \"Revision\"\ :\ ([0-9]+) ]] && revision=${BASH_REMATCH[1]}
}

# Decrypts the credential on standard input. During and after a rotation, its key need not be the present one.
open_credential() {
    local text keys key plain
    read -r text
    keys=$(cat "$BACKUP_KEY" /etc/wdrip/rotation/backup.keys 2>/dev/null || true)
    for key in $keys; do
        plain=$(base64 --decode <<<"$text" | crypt -d "$key" | gzip --decompress 2>/dev/null) && echo "$plain" && return
    done
    echo "no key of this machine decrypts the credential" >&2
    return 1
}

# The credential gets into snapshots. So it stays encrypted, and names the cluster id: a restored etcd must not use it.
publish_credential() {
    read_cluster_id && open_credential <"$PRIVATE/credential" >/dev/null &&
        printf %s "$cluster $(<"$PRIVATE/credential")" | etcd_at "$LOCAL_ETCD" put "${WDRIP_PREFIX}credential" >/dev/null &&
        echo "wdrip-credential $(sha256_of "$PRIVATE/credential")"
}
