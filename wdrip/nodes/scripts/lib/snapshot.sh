#!/bin/bash
# Helpers for storing, checking and encrypting snapshot files.
BACKUP_KEY=/etc/wdrip/backup.key

export SNAPSHOTS=/var/lib/wdrip/snapshots

# A snapshot holds every secret of the cluster.
umask 077
mkdir -p "$SNAPSHOTS"

# field NAME: the number of that name in the line of JSON on standard input; fails when there is none.
field() {
    sed -n "s/.*\"$1\":\([0-9][0-9]*\).*/\1/p" | grep .
}

# free_bytes FOLDER
free_bytes() {
    df --output=avail --block-size=1 "$1" | tail -1
}

# needs_space BYTES: fails rather than fill the disk that etcd writes to.
needs_space() {
    local free
    free=$(free_bytes "$SNAPSHOTS")
    ((free > $1)) || fail "$NO_SPACE" "no space: $1 bytes are needed under $SNAPSHOTS and $((free)) are free"
}

# tool ARGUMENTS...: runs the binary that has `snapshot status|restore` in this version of etcd.
tool() {
    if command -v etcdutl >/dev/null; then
        etcdutl "$@"
    else
        etcdctl "$@"
    fi
}

# start_seconds: how long etcd may take to start from the snapshot, also on a disk that reads 10 MB/s.
start_seconds() {
    echo $((120 + WDRIP_SIZE / 10000000))
}

# has_valid_checksum FILE: etcd ends a snapshot with the sha256 of everything before it.
has_valid_checksum() {
    [[ $(dd if="$1" bs=64K iflag=count_bytes count=$(($(stat -c %s "$1") - 32)) status=none | sha256_of) == \
        "$(tail -c 32 "$1" | od -An -v -tx1 | tr -d ' \n')" ]]
}

# aes FLAG...: uses `file_key`. The key is 256 random bits, so slow key derivation would gain nothing, and every openssl
# version supports this form. echo is a builtin, so the key appears in no process's arguments.
aes() {
    echo "$file_key" | openssl enc "$@" -aes-256-cbc -md sha256 -pass stdin
}

# find_key FILE: sets `file_key` to the key that turns the file's first bytes into those of a snapshot or of gzip. It is
# empty if there is none, or if the cluster was never rotated.
find_key() {
    local keys
    keys=$(cat /etc/wdrip/rotation/backup.keys 2>/dev/null || true)
    for file_key in $keys; do
        case $(aes -d -in "$1" 2>/dev/null | od -An -tx1 -N4 || true) in
            ' 00 00 00 00' | ' 1f 8b 08 00') return 0 ;;
        esac
    done
    file_key=''
}

# cipher -e|-d FROM TO: uses the key of `find_key`, or else the present one. That is read once, because a rotation may
# replace it while the script runs.
cipher() {
    local output
    [[ -s $BACKUP_KEY ]] || fail "$WRONG_KEY" "this machine has no key for backups; a master has one"
    file_key=${file_key:-$(<"$BACKUP_KEY")}
    output=$(aes "$1" -in "$2" -out "$3" 2>&1) && return
    # Something else may have filled the disk since `needs_space`.
    if [[ $output == *'error writing'* || $output == *'No space'* ]]; then
        rm -f "$3"
        fail "$NO_SPACE" "no space: $3 could not be written"
    fi
    echo "$output" >"$3.log"
    return 1
}

# decrypt FROM TO: FROM has been checked against the index, so a wrong result means a wrong key.
decrypt() {
    find_key "$1"
    if ! cipher -d "$1" "$2" || ! has_sha256 "$2" "$WDRIP_SHA256"; then
        rm -f "$1" "$2" "$2.log"
        fail_for_wrong_key
    fi
    rm -f "$1" "$2.log"
}

fail_for_wrong_key() {
    fail "$WRONG_KEY" "the backup is complete, but was encrypted with a key other than this machine's"
}
