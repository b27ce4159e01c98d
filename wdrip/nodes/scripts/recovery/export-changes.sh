#!/bin/bash
# Uploads what this master's etcd member has changed after the revision WDRIP_SINCE, in the lines of a delta. If etcd
# cannot deliver those events, it uploads a listing instead: all keys, with the values of the changed ones.
endpoint=https://$WDRIP_IP:2379
work=$SNAPSHOTS/$WDRIP_DATE
MAX_WATCH_KIB=$((256 << 10))
trap 'drop_copy; rm -rf "$work"' EXIT

# Both programs read etcdctl's JSON with each `{` turned into a line break.
# shellcheck disable=SC2016 # awk's variables
READ_KEY='
!/^"key":"/ { next }
{
    match($0, /"mod_revision":[0-9]+/)
    revision = substr($0, RSTART + 15, RLENGTH - 15) + 0
    pair = substr($0, 1, index($0, "}"))
}'
# Every revision has an event, so this fails if one is missing.
EVENTS='
BEGIN { seen = since + 0 }
revision > since + 0 && revision <= until + 0 {
    if (revision > seen + 1) exit
    seen = revision
    print "0 {" pair
}
END { exit seen != until + 0 }'
LISTING='
revision <= since + 0 && (value = index(pair, ",\"value\":")) { pair = substr(pair, 1, value - 1) "}" }
{ print "0 {" pair }'

# Writes the events up to `revision` to a file. It stops early if etcd has compacted them, or if they are too large.
watch_events() {
    local watch deadline=$((SECONDS + 60))
    # It starts with a known revision: etcd 3.4 silently omits the deletions of the compacted revision.
    (ulimit -f "$MAX_WATCH_KIB" && exec etcdctl --endpoints "$endpoint" --cacert /etc/etcd/pki/ca.crt \
        --cert /etc/etcd/pki/server.crt --key /etc/etcd/pki/server.key \
        watch '' --prefix --rev="$WDRIP_SINCE" --write-out=json) >"$work/watch" &
    watch=$!
    while ((SECONDS < deadline)) && kill -0 "$watch" 2>/dev/null && ! has_last_event; do sleep 0.05; done
    kill "$watch" 2>/dev/null || true
    wait "$watch" || true
    has_last_event
}

# A response has all events of its revisions, and ends with the field `Created`.
has_last_event() {
    grep -Eq "\"mod_revision\":${revision}[,}].*\"Created\":" "$work/watch"
}

export_events() {
    : >"$work/watch"
    # A member without a leader serves no watch.
    ((revision == WDRIP_SINCE)) || { [[ $WDRIP_QUORUM == yes ]] && watch_events; } || return
    tr '{' '\n' <"$work/watch" | awk -v since="$WDRIP_SINCE" -v until="$revision" "$READ_KEY$EVENTS" |
        gzip -1 >"$work/changes"
}

# list_keys FROM END: each page has the member's newest data, so that a compaction cannot interrupt the listing.
list_keys() {
    local from=$1 last
    while :; do
        etcd_at "$endpoint" --command-timeout=60s get --consistency=s --limit=500 --write-out=json -- "$from" "$2" |
            tr '{' '\n' >"$work/page" || return
        awk -v since="$WDRIP_SINCE" "$READ_KEY$LISTING" "$work/page" || return
        last=$(tail -1 "$work/page") || return
        [[ $last == *'"more":true'* ]] || return 0
        from=$(cut -d'"' -f4 <<<"$last" | base64 --decode && printf '\001') || return
    done
}

list_ranges() {
    local from end
    while read -r from end; do
        printf -v from %b "$from"
        printf -v end %b "$end"
        list_keys "$from" "$end" </dev/null || return
    done <<<"$WDRIP_KEY_RANGES"
}

rm -rf "$work"
mkdir "$work"
# After a read with the quorum, the member has applied every committed write.
[[ $WDRIP_QUORUM == no ]] || wait_until 10 "etcd's quorum" etcd_at "$endpoint" get / ||
    fail "$NOT_IN_TIME" "etcd has lost its quorum"
[[ $WDRIP_QUORUM == yes ]] || etcd_at "$endpoint" endpoint status &>/dev/null || serve_copy || true
status=$(etcd_at "$endpoint" endpoint status --write-out=json) || fail "$NOT_IN_TIME" "etcd does not respond"
revision=$(field revision <<<"$status")
((revision >= WDRIP_SINCE)) || fail 1 "etcd is at revision $revision, before $WDRIP_SINCE"
listing=false
if ((WDRIP_SINCE == 0)) || ! export_events; then
    listing=true
    rm -f "$work/watch"
    size=$(field dbSize <<<"$status")
    ((WDRIP_SINCE > 0)) || needs_space $((size * 2))
    say "listing all keys"
    list_ranges | gzip -1 >"$work/changes" || fail "$NOT_IN_TIME" "etcd's keys could not be listed"
fi
cipher -e "$work/changes" "$work/changes.enc"
size=$(stat -c %s "$work/changes.enc")
sha256=$(sha256_of "$work/changes.enc")
send "$work/changes.enc"
printf 'wdrip-changes {"sha256":"%s","size":%s,"revision":%s,"is_listing":%s}\n' "$sha256" "$size" "$revision" "$listing"
