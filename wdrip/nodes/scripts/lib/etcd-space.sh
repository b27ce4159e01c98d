#!/bin/bash
# Helpers for a full etcd, which raises the NOSPACE alarm and accepts no writes until the alarm is disarmed.

# is_full URL
is_full() {
    [[ $(etcd_at "$1" alarm list 2>/dev/null) == *NOSPACE* ]]
}

# compact URL: discards all old revisions. The API server's compaction needs a write, which a full etcd refuses.
compact() {
    local revision output
    revision=$(etcd_at "$1" endpoint status --write-out=json | etcd_number revision)
    say "compacting the revisions before $revision"
    output=$(etcd_at "$1" --command-timeout=120s compact --physical "$revision" 2>&1) ||
        [[ $output == *'has been compacted'* ]] ||
        fail "$NOT_IN_TIME" "etcd: its revisions were not compacted: $(tail -1 <<<"$output" | cut -c1-300)"
}

# defragment URL SECONDS: rebuilds the member's file without the free pages. The member does not respond meanwhile.
defragment() {
    local output
    say "defragmenting $(etcd_at "$1" endpoint status --write-out=json | etcd_number dbSize) bytes"
    output=$(etcd_at "$1" --command-timeout="${2}s" defrag 2>&1) ||
        fail "$NOT_IN_TIME" "etcd: its database was not defragmented: $(tail -1 <<<"$output" | cut -c1-300)"
}
