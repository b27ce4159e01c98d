#!/bin/bash
# The service that records etcd's changes as deltas, which wdrip/store/deltas.py reads. It runs on every master, and the
# holder of a lock in etcd records. `etcdctl watch` writes to a file, so a slow upload never makes etcd wait. Between
# two reads of that file only builtins run, so that an idle cluster costs almost no CPU.
umask 077
# Whatever is not encrypted stays in memory.
PLAIN=/run/wdrip-recorder
mkdir -p "$PLAIN" /var/lib/wdrip/recorder/spool
cd /var/lib/wdrip/recorder || exit
shopt -s nullglob
# With one thread, etcdctl needs less CPU.
export GOMAXPROCS=1
# Not a function, so that `$!` is the id of etcdctl itself.
ETCDCTL=(etcdctl --endpoints "$LOCAL_ETCD" --cacert /etc/etcd/pki/ca.crt --cert /etc/etcd/pki/server.crt
    --key /etc/etcd/pki/server.key --dial-timeout=3s --command-timeout=3s)
history=''

# The watch cannot write more than the first size, because containerd and systemd need /run too. It is restarted with a
# new file at the second.
MAX_WATCH_KIB=$(($(df --output=size -k "$PLAIN" | tail -1) / 4))
((MAX_WATCH_KIB > 0 && MAX_WATCH_KIB < 256 << 10)) || MAX_WATCH_KIB=$((256 << 10))
ROTATE_BYTES=$((MAX_WATCH_KIB * 1024 / 8))
MIN_FREE_KIB=$((512 << 10))
MAX_SPOOL_FILES=20000
# The watch's output between two reads at which batching pays: less costs little CPU, and more could build a backlog.
MIN_BATCH_BYTES=$((16 << 10)) MAX_BATCH_BYTES=$((256 << 10))

# Reads the watch's JSON with each `{` turned into a line break, and writes the recorded events to the file `output`.
# It uses only complete responses, which have whole revisions. Prints the bytes that it has used, the last revision,
# when that was received, and the revision after which to continue if some are missing.
# shellcheck disable=SC2016 # awk's variables
EXTRACT='
function number(name) {
    return match($0, "\"" name "\":[0-9]+") ? substr($0, RSTART + length(name) + 3, RLENGTH - length(name) - 3) + 0 : 0
}
BEGIN { count = split(marks, mark, " "); m = 1; seen = last }
resume { next }
{ position += length($0) + 1 }
/^"key":"/ {
    revision = number("mod_revision")
    if (revision > seen + 1 && index($0, "}")) { resume = revision; next }
    if (revision > last) {
        seen = revision
        if (substr($0, 8, 64) !~ unrecorded) event[++events] = substr($0, 1, index($0, "}"))
    }
}
index($0, "\"Created\":") {
    while (m + 2 < count && mark[m] + 0 < from + position) m += 2
    for (e = 1; e <= events; e++) printf "%.0f {%s\n", mark[m + 1] + offset, event[e] >output
    if (seen > last) ended = mark[m + 1]
    events = 0; last = seen; used = position; resume = number("CompactRevision")
}
END { printf "%.0f %.0f %.0f %.0f\n", from + used, last, ended, resume }'

# pause SECONDS: sleeps without starting a process.
pause() {
    read -r -t "$1" -u 3 || true
}

# Sets `now` to the milliseconds since boot, which never jump. The file `clock-offset` turns them into the time of day.
read_uptime() {
    read -r now _ </proc/uptime
    now=$((10#${now/./} * 10))
}

# store FILE TEXT: replaces a file that the other process reads.
store() {
    local new=$1.$BASHPID.new
    printf '%s\n' "$2" >"$new" && mv -f "$new" "$1"
}

is_alive() {
    kill -0 "$1" 2>/dev/null
}

# Copies the credential from etcd. Without one for this history, recording is off. Fails if etcd does not answer.
fetch_credential() {
    local value
    value=$("${ETCDCTL[@]}" get "${WDRIP_PREFIX}credential" --print-value-only 2>/dev/null) || return
    if [[ $value != "$history "* ]]; then
        rm -f "$PLAIN/credential"
    elif [[ $value != "${fetched-}" || ! -e $PLAIN/credential ]]; then
        fetched=$value
        value=$(open_credential <<<"${value#* }") && store "$PLAIN/credential" "$value"
    fi
}

# has_credential SECONDS: sets `folder`. Fails if there is no credential, or if it expired more than SECONDS ago.
has_credential() {
    local expires offset
    read_uptime
    read -r offset <clock-offset
    { read -r _ folder expires <"$PLAIN/credential"; } 2>/dev/null || return
    [[ ! -e clock-compared ]] || (((now + offset) / 1000 < expires + $1))
}

# After a day without a new credential, no worker renews it any more, e.g. after a rollback of wdrip.
is_enabled() {
    has_credential 86400
}

has_room() {
    local files=(spool/*)
    ((${#files[@]} < MAX_SPOOL_FILES && $(du -sk spool 2>/dev/null | cut -f1 || true) < WDRIP_SPOOL_KIB)) &&
        (($(df --output=avail -k . | tail -1) > MIN_FREE_KIB))
}

# post NAME FILE SECONDS: uploads a file. Adopts the bucket's clock if it differs from ours by more than two seconds.
post() {
    local headers status=none name value date='' began offset
    has_credential -5 || return
    began=$now
    # The response body is discarded, because an error repeats what was signed.
    headers=$(curl --config "$PLAIN/credential" --form-string "key=$folder$1" --form "file=@$2" --header Expect: --silent \
        --connect-timeout 5 --speed-limit 1024 --speed-time 10 --max-time "$3" --dump-header - --output /dev/null) || true
    read_uptime
    while read -r name value; do
        case ${name,,} in
            http/*) status=${value:0:3} ;;
            date:) date=${value%$'\r'} ;;
        esac
    done <<<"$headers"
    if [[ -n $date ]] && date=$(date -d "$date" +%s500); then
        read -r offset <clock-offset
        ((date > began + offset - 2500 && date < now + offset + 2500)) || store clock-offset $((date - now))
        : >clock-compared
    fi
    [[ $status == "${reported:-204}" ]] || say "upload: HTTP status $status"
    reported=$status
    # 409: the reply to an earlier attempt was lost, and the bucket's retention policy forbids overwriting.
    [[ $status == 204 || $status == 409 ]]
}

# Uploads the spool in order, also after the lock has passed on. The next holder continues at the key `position`.
upload_forever() {
    local file last due=0 delay=1
    while is_alive $$; do
        for file in spool/*; do
            is_enabled || break
            if ! post "$history/${file#*/}" "$file" 600; then
                pause "$delay"
                delay=$((delay < 8 ? delay * 2 : 8))
                fetch_credential || true
                continue 2
            fi
            rm "$file"
            delay=1
            if ((now >= due)); then
                due=$((now + 5 * WDRIP_UPLOAD_MS)) last=${file#*-}
                "${ETCDCTL[@]}" put "${WDRIP_PREFIX}position" "$history $((10#${last%%-*}))" &>/dev/null &&
                    fetch_credential || true
            fi
        done
        read -r -t 10 -u 5 || true
    done
}

# Sets HMAC's two padded keys as formats of printf, which is a builtin. openssl takes an HMAC key only as an argument.
derive_keys() {
    local key index
    key=$(printf 'wdrip-delta-1 %s' "$(<"$BACKUP_KEY")" | sha256_of)
    inner='' outer=''
    for ((index = 0; index < 128; index += 2)); do
        printf -v inner '%s\\x%02x' "$inner" $((0x0${key:index:2} ^ 0x36))
        printf -v outer '%s\\x%02x' "$outer" $((0x0${key:index:2} ^ 0x5c))
    done
}

# Moves the events of the revisions after `spooled` into the spool, as one delta.
spool_delta() {
    local name signature
    ((last > spooled)) || return 0
    printf -v name '%019d-%019d-%013d-%013d.delta' $((spooled + 1)) "$last" $((started + offset)) $((ended + offset))
    gzip -1 <"$PLAIN/events" | crypt -e >delta.new
    signature=$({
        printf %b "$outer"
        { printf '%b%s\n' "$inner" "$folder$history/$name" && cat delta.new; } | openssl dgst -sha256 -binary
    } | sha256_of)
    # After a power cut, the spool must not have half a delta.
    printf %s "$signature" | dd of=delta.new oflag=append conv=notrunc,fsync status=none
    mv delta.new "spool/$name"
    echo "$history $last" >position
    : >"$PLAIN/events"
    echo >&5
    spooled=$last started=$ended heartbeat=$((now + WDRIP_HEARTBEAT_MS))
}

# Notes when the watch's file had its present size. That is the receive time of the events before that point.
mark_time() {
    local before=$size
    read -r _ size <"/proc/$$/fdinfo/4"
    read_uptime
    received=$((size - before))
    ((received == 0)) || marks+=" $size $now" heard=$now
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

extract_events() {
    local result
    read -r offset <clock-offset
    [[ -n $marks ]] || return 0
    result=$(dd if="$PLAIN/watch" bs=64K iflag=skip_bytes,count_bytes skip="$used" count=$((size - used)) status=none |
        tr '{' '\n' | awk -v marks="$marks" -v from="$used" -v last="$last" -v ended="$ended" -v offset="$offset" \
            -v output="$PLAIN/events" -v unrecorded="$WDRIP_UNRECORDED" "$EXTRACT")
    read -r used last ended resume <<<"$result"
    marks=''
}

# Records until the watch has to be restarted. Sets `stop` to a reason if the lock must be given up.
follow_watch() {
    local watch size=0 received=0 used=0 marks='' resume=0 heard=$now due waiting
    exec 4>"$PLAIN/watch"
    # Start with a revision that is already recorded: etcd 3.4 silently omits the deletions of the compacted revision.
    (ulimit -f "$MAX_WATCH_KIB" && exec "${ETCDCTL[@]}" watch '' --prefix --rev="$last" --write-out=json) >&4 &
    watch=$!
    while [[ -z $stop ]] && ((size < ROTATE_BYTES && resume == 0)); do
        due=$((now + WDRIP_UPLOAD_MS))
        while ((now < due && size < ROTATE_BYTES)); do
            await_events
            is_alive "$watch" || stop='the watch has ended' due=0
            mark_time
        done
        extract_events
        ((resume == 0)) || stop=''
        waiting=(spool/*)
        ((${#waiting[@]} == 0)) || has_room || stop='there is no room for more deltas'
        if [[ -s $PLAIN/events ]] || ((now >= heartbeat)); then spool_delta; fi
        is_alive "$lock" && is_alive "$uploader" || stop='the lock is lost'
        is_enabled || stop='recording is off'
        # etcdctl prints nothing when its member is down. Only an event proves that the watch is up to date.
        ((now - heard < 30000)) || stop='the watch is silent'
        if ((now - heard > 2 * WDRIP_UPLOAD_MS)); then
            "${ETCDCTL[@]}" put "${WDRIP_PREFIX}heartbeat" "$now" &>/dev/null &
        fi
    done
    kill "$watch" 2>/dev/null || true
    wait "$watch" || true
    exec 4>&-
    rm "$PLAIN/watch"
    spool_delta
    if ((resume > 0)); then
        say "gap: etcd no longer has the revisions from $((last + 1)) to $resume"
        last=$resume spooled=$resume started=$now ended=$now heartbeat=0
    elif ((size >= MAX_WATCH_KIB * 1024 && used < ROTATE_BYTES)); then
        # Asking for it again at once would only put load on etcd.
        stop='a response of etcd is too large'
        pause 60
    fi
}

# Sets `last` to the newest revision that is uploaded or in this machine's spool; at first, to the last snapshot's.
find_position() {
    local uploaded position
    uploaded=$("${ETCDCTL[@]}" get "${WDRIP_PREFIX}position" --print-value-only) || return
    last=0
    for position in "$uploaded" "$(cat position 2>/dev/null || true)"; do
        if [[ $position =~ ^$history\ ([0-9]+)$ ]] && ((BASH_REMATCH[1] > last)); then last=${BASH_REMATCH[1]}; fi
    done
    ((last > 0)) || last=$("${ETCDCTL[@]}" get "$WDRIP_MARKER_KEY" --write-out=json | etcd_number mod_revision)
}

# Waits for the lock, and records for as long as this machine can.
take_turn() {
    local lock stop='' last spooled started ended heartbeat=0 offset
    : >lock-key
    : >"$PLAIN/events"
    "${ETCDCTL[@]}" lock --ttl=10 "${WDRIP_PREFIX}lock" >lock-key 2>/dev/null &
    lock=$!
    while [[ ! -s lock-key ]] && is_alive "$lock"; do pause 0.5; done
    if is_alive "$lock" && fetch_credential && is_enabled && find_position; then
        say "recording after revision $last"
        # This upload only compares the clocks, before the first event gets its time.
        post clock lock-key 3 || true
        spooled=$last started=$now ended=$now
        while [[ -z $stop ]]; do
            follow_watch
            has_room || stop='there is no room for more deltas'
        done
        say "stopped at revision $last: $stop"
    fi
    # etcdctl releases the lock on SIGTERM, but would wait forever for a member that is down.
    kill "$lock" 2>/dev/null || true
    pause 2
    kill -KILL "$lock" 2>/dev/null || true
}

rm -f idle wake clock-compared ./*.new
mkfifo idle wake
exec 3<>idle 5<>wake
until [[ -s $BACKUP_KEY ]] && read_history; do pause 5; done
# The machine has joined another etcd cluster, to which its deltas do not belong.
[[ ! -s history || $(<history) == "$history" ]] || find spool -type f -delete
echo "$history" >history
derive_keys
read_uptime
store clock-offset $(($(date +%s%3N) - now + 10))
upload_forever &
uploader=$!
while is_alive "$uploader"; do
    if ! fetch_credential; then
        pause 3
    elif is_enabled && has_room; then
        take_turn
    else
        pause $((WDRIP_HEARTBEAT_MS / 3000 + 1))
    fi
done
