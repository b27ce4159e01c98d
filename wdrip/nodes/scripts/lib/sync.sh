#!/bin/bash
# Included by the launcher and by every operation's script: syncs files, and only these. A plain `sync` would wait for
# every busy data disk and hung network mount, and so would `sync FILE` before coreutils 8.24, which ignores FILE.

# sync_file PATH: syncs one file, or the entries of one directory. dd gets it read-only, because neither a directory nor
# a running binary can be opened for writing.
sync_file() {
    dd if=/dev/null conv=fsync status=none 1<"$1"
}

# sync_paths PATH...: syncs each file or tree, and the directories above it. For a missing path, that syncs its removal.
sync_paths() {
    # Services may delete their files meanwhile.
    # shellcheck disable=SC2016  # the shells that xargs starts expand it
    local path batch='for path; do
        [[ ! -e $path ]] || dd if=/dev/null conv=fsync status=none 1<"$path" || [[ ! -e $path ]] || exit; done'
    # A newer sync saves a process for each file.
    # shellcheck disable=SC2016
    [[ $(sync --help) != *--file-system* ]] ||
        batch='errors=$(LC_ALL=C sync "$@" 2>&1) || { echo "$errors" | grep -v "No such file" >&2; (($? == 1)); }'
    # Parallel syncs share a commit of the file system's journal.
    for path; do
        find -H "$path" -xdev \( -type f -o -type d \) -print0 2>/dev/null || true
        while path=${path%/*} && [[ -n $path ]]; do printf '%s\0' "$path"; done
    done | sort -zu | xargs -0r -P4 -n24 bash -c "$batch" sync
}

# Syncs now what the launcher syncs at the end of this script, which wdrip/nodes/synced_paths.py lists.
sync_changes() {
    # shellcheck disable=SC2086  # several paths
    sync_paths $WDRIP_SYNC
}

# True if the machine went down during an earlier run of this script. What that run wrote may be empty or partial.
after_power_cut() {
    [[ -e ${0%/*}/power-cut ]]
}
