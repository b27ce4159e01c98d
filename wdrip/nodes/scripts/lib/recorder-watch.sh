#!/bin/bash
# The part of recorder.sh that turns a watch into deltas. `etcdctl watch` writes to a file, so a slow upload never makes
# etcd wait. Between two reads of that file only builtins run, so that an idle cluster costs almost no CPU.
# shellcheck disable=SC2154 # recorder.sh sets the shared variables.

# The watch's output between two reads at which batching pays: less costs little CPU, and more could build a backlog.
MIN_BATCH_BYTES=$((16 << 10)) MAX_BATCH_BYTES=$((256 << 10))
# A silent watch is tested with a write after the first time. After the second, its events may have been delayed.
QUIET_MS=2200 LATE_MS=3500

# Reads the watch's JSON with each `{` turned into a line break, and writes the recorded events to the file `output`.
# It uses only complete responses, or with `partial` the complete revisions of an unfinished one. Prints the bytes that
# it has used, the last revision, when that was received, and the revision after which to continue if some are missing.
# shellcheck disable=SC2016 # awk's variables
EXTRACT='
function number(name) {
    return match($0, "\"" name "\":[0-9]+") ? substr($0, RSTART + length(name) + 3, RLENGTH - length(name) - 3) + 0 : 0
}
function write(wanted, revision) {
    while (m + 2 < count && mark[m] + 0 < from + position) m += 2
    for (e = 1; e <= wanted; e++) printf "%.0f {%s\n", mark[m + 1] + offset, event[e] >>output
    if (revision > last) { ended = mark[m + 1]; last = revision }
    events = 0; whole = 0
}
BEGIN { count = split(marks, mark, " "); m = 1; seen = last }
resume { next }
{ position += length($0) + 1 }
/^"key":"/ {
    revision = number("mod_revision")
    if (revision > seen + 1 && index($0, "}")) { resume = revision; next }
    if (revision > seen) { whole = events; complete = seen; seen = revision }
    if (revision > last && substr($0, 8, 64) !~ unrecorded) event[++events] = substr($0, 1, index($0, "}"))
}
index($0, "\"Created\":") { write(events, seen); used = position; resume = number("CompactRevision") }
END { if (partial) write(whole, complete); printf "%.0f %.0f %.0f %.0f\n", from + used, last, ended, resume }'

# Reads `delta_key`, which a rotation replaces. Sets HMAC's two padded keys as formats of printf, which is a builtin.
# openssl takes an HMAC key only as an argument.
derive_keys() {
    local key index
    read -r key <"$BACKUP_KEY" || [[ -n $key ]]
    [[ $key != "${delta_key-}" ]] || return 0
    delta_key=$key
    key=$(printf 'wdrip-delta-1 %s' "$delta_key" | sha256_of)
    inner='' outer=''
    for ((index = 0; index < 128; index += 2)); do
        printf -v inner '%s\\x%02x' "$inner" $((0x0${key:index:2} ^ 0x36))
        printf -v outer '%s\\x%02x' "$outer" $((0x0${key:index:2} ^ 0x5c))
    done
}

# Notes that events may have been received late. `late` is 2 until the next checkpoint, and then 1 until the watch has
# delivered that checkpoint (`awaited`) promptly.
note_delay() {
    late=2 awaited=0
}

# Writes the checkpoint of the events up to `last`. Fails unless they are part of the data that etcd has now.
confirm_events() {
    local code=0
    write_checkpoint "$writer" "$last" "mod(\"$CHECKPOINTS$writer\") > \"$((confirmed - 1))\"" \
        "mod(\"$HISTORY_KEY\") = \"$history_revision\"" || code=$?
    ((code != 2)) || stop='etcd has older data, or a new history has begun'
    is_alive "$member" || stop='etcd has stopped' code=1
    ((code == 0)) && confirmed=$revision
}

# Moves the events of the revisions after `spooled` into the spool, as one delta. They stay pending if etcd does not
# confirm them.
spool_delta() {
    local name signature start end
    ((last > spooled)) && confirm_events || return 0
    read_uptime
    # A delta without a duration says that the times of its events are unknown. So do times of zero for a whole delta.
    ((late == 0)) || started=$ended
    start=$((started + offset)) end=$((ended + offset))
    [[ $compared == yes ]] || start=0 end=0
    printf -v name '%019d-%019d-%013d-%013d.delta' $((spooled + 1)) "$last" "$start" "$end"
    derive_keys
    # The lineage is the comment of a gzip header, which replaces gzip's own of ten bytes.
    { printf '\x1f\x8b\x08\x10\0\0\0\0\0\x03%s\0' "$lineage" && gzip -1 <"$PLAIN/events" | tail -c +11; } |
        crypt -e "$delta_key" >delta.new
    signature=$({
        printf %b "$outer"
        { printf '%b%s\n' "$inner" "$folder$history/$name" && cat delta.new; } | openssl dgst -sha256 -binary
    } | sha256_of)
    # After a power cut, the spool must not have half a delta.
    printf %s "$signature" | dd of=delta.new oflag=append conv=notrunc,fsync status=none
    [[ $history == "$cluster" ]] || name=$history+$name
    mv delta.new "spool/$name"
    echo "$history $writer:$last" >position
    : >"$PLAIN/events"
    echo >&5
    spooled=$last started=$ended heartbeat=$((now + WDRIP_HEARTBEAT_MS)) failures=0
    ((awaited > 0)) || late=$((late == 2)) awaited=$confirmed asked=$now
}

# Notes when the watch's file had its present size. That is the receive time of the events before that point.
mark_time() {
    local before=$size
    read -r _ size <"/proc/$$/fdinfo/4"
    read_uptime
    received=$((size - before))
    if ((received > 0)); then
        ((now - heard <= LATE_MS)) || note_delay
        marks+=" $size $now" heard=$now
    elif ((now - heard > QUIET_MS && now - tested > QUIET_MS)); then
        tested=$now
        etcd_at "$LOCAL_ETCD" put "${WDRIP_PREFIX}heartbeat" "$now" &>/dev/null &
    fi
}

# is_runnable PID: succeeds if one of the process's threads runs or waits for a CPU.
is_runnable() {
    local thread state
    for thread in /proc/"$1"/task/*/stat; do
        { read -r _ _ state _ <"$thread"; } 2>/dev/null || continue
        [[ $state != R ]] || return 0
    done
    return 1
}

# Waits about 0.2 s. Under many small writes, etcdctl is suspended meanwhile and then reads them as a batch, because
# waking it for each write costs a tenth of the master's CPU. It is not suspended while it has work to do.
await_events() {
    if ((received < MIN_BATCH_BYTES || received > MAX_BATCH_BYTES)); then
        pause 0.2
        return
    fi
    for _ in {1..10}; do
        if ! is_runnable "$watch" && kill -STOP "$watch" 2>/dev/null; then
            pause 0.2
            kill -CONT "$watch" 2>/dev/null || true
            pause 0.03
            return
        fi
        pause 0.02
    done
}

# Reads the clock's offset. If it has changed, the pending events have times of both clocks.
read_offset() {
    local before="$compared $offset"
    [[ ! -e clock-compared ]] || compared=yes
    read -r offset <clock-offset
    [[ "$compared $offset" == "$before" ]] || note_delay
}

extract_events() {
    local result
    read_offset
    [[ -n $marks ]] || return 0
    result=$(dd if="$PLAIN/watch" bs=64K iflag=skip_bytes,count_bytes skip="$used" count=$((size - used)) status=none |
        tr '{' '\n' | awk -v marks="$marks" -v from="$used" -v last="$last" -v ended="$ended" -v offset="$offset" \
            -v partial=$((size >= ROTATE_BYTES)) -v output="$PLAIN/events" -v unrecorded="$WDRIP_UNRECORDED" "$EXTRACT")
    read -r used last ended resume <<<"$result"
    marks=''
    if ((last >= awaited)); then awaited=0; elif ((now - asked > LATE_MS)); then note_delay; fi
}

# skip_to REVISION WHY: leaves a gap, and continues after that revision.
skip_to() {
    say "gap: the revisions from $((last + 1)) to $1 are not recorded: $2"
    last=$1 spooled=$1 failures=0
    note_delay
}

# Handles a watch that has delivered nothing. If that goes on, the changes after the newest snapshot matter most.
handle_failed_watch() {
    local snapshot
    if ((++failures >= 3)) && snapshot=$(find_snapshot_revision) && ((snapshot > last)); then
        skip_to "$snapshot" 'etcd does not deliver them'
        stop=''
    elif ((size >= MAX_WATCH_KIB * 1024)); then
        # Asking for it again and again would only put load on etcd.
        stop='a revision is too large'
        ((failures < 3)) || pause 60
    fi
}

# Records until the watch has to be restarted. Sets `stop` to a reason if the lock must be given up.
follow_watch() {
    local watch size=0 received=0 used=0 marks='' resume=0 first=$last began=$now tested=$now due waiting
    exec 4>"$PLAIN/watch"
    # Start with a revision that is already recorded: etcd 3.4 silently omits the deletions of the compacted revision.
    (ulimit -f "$MAX_WATCH_KIB" && exec_watch "$last") >&4 &
    watch=$!
    while [[ -z $stop ]] && ((size < ROTATE_BYTES && resume == 0)); do
        # Short rounds keep the period short whose times are unknown.
        due=$((now + WDRIP_UPLOAD_MS / (late ? 4 : 1)))
        while ((now < due && size < ROTATE_BYTES)); do
            await_events
            is_alive "$watch" || stop='the watch has ended' due=0
            mark_time
        done
        extract_events
        ((resume == 0 && size < ROTATE_BYTES)) || stop=''
        waiting=(spool/*)
        ((${#waiting[@]} == 0)) || has_room || stop='there is no room for more deltas'
        if [[ -s $PLAIN/events ]] || ((late || now >= heartbeat)); then spool_delta; fi
        is_alive "$member" || stop='etcd has stopped'
        is_alive "$lock" && is_alive "$uploader" || stop='the lock is lost'
        is_enabled || stop='recording is off'
        # etcdctl prints nothing when its member is down. Only an event proves that the watch is up to date.
        ((now - heard < 30000 || now - began < 30000)) || stop='the watch is silent'
        compare_data_when_due
    done
    kill "$watch" 2>/dev/null || true
    wait "$watch" || true
    exec 4>&-
    rm "$PLAIN/watch"
    spool_delta
    if ((last > spooled)); then
        stop=${stop:-etcd does not confirm the changes}
    elif ((resume > 0)); then
        skip_to "$resume" 'etcd has compacted them'
    elif ((last == first)); then
        handle_failed_watch
    fi
}
