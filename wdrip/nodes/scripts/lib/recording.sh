#!/bin/bash
# The recorders' credential. It is stored in etcd, so that one command reaches every master. Needs etcd.sh.
BACKUP_KEY=/etc/wdrip/backup.key

# crypt -e|-d [FLAG...]: encrypts or decrypts standard input with the cluster's backup key.
crypt() {
    openssl enc "$@" -aes-256-cbc -md sha256 -pass "file:$BACKUP_KEY" 2>/dev/null
}

# Sets `history` to etcd's cluster id.
read_history() {
    history=$(etcd_at "$LOCAL_ETCD" endpoint status --write-out=json 2>/dev/null | etcd_number cluster_id) &&
        printf -v history %016x "$history"
}

# Decrypts the credential on standard input.
open_credential() {
    base64 --decode | crypt -d | gzip --decompress
}

# The credential gets into snapshots. So it stays encrypted, and names the history: a restored etcd must not use it.
publish_credential() {
    read_history && open_credential <"$PRIVATE/credential" >/dev/null &&
        printf %s "$history $(<"$PRIVATE/credential")" | etcd_at "$LOCAL_ETCD" put "${WDRIP_PREFIX}credential" >/dev/null &&
        echo "wdrip-credential $(sha256_of "$PRIVATE/credential")"
}
