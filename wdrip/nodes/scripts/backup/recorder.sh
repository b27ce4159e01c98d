#!/bin/bash
# The service that records etcd's changes as deltas, which wdrip/store/deltas.py reads. It runs on every master, and the
# holder of a lock in etcd records. recorder-watch.sh writes the deltas into a spool, and recorder-upload.sh uploads them.
# shellcheck disable=SC2034,SC2154 # The three scripts share their variables.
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
BOOT=$(</proc/sys/kernel/random/boot_id)
failures=0

# The watch cannot write more than the first size, because containerd and systemd need /run too. It is restarted with a
# new file at the second.
MAX_WATCH_KIB=$(($(df --output=size -k "$PLAIN" | tail -1) / 4))
((MAX_WATCH_KIB > 0 && MAX_WATCH_KIB < 256 << 10)) || MAX_WATCH_KIB=$((256 << 10))
ROTATE_BYTES=$((MAX_WATCH_KIB * 1024 / 8))
MIN_FREE_KIB=$((512 << 10))
MAX_SPOOL_FILES=20000
# Working recorders change the position in etcd more often than this.
TAKEOVER_MS=$((WDRIP_HEARTBEAT_MS + 6 * WDRIP_UPLOAD_MS + 5000))
# A comparison makes each member read its whole database.
COMPARE_MS=3600000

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

# exec_watch REVISION: replaces this process by a watch of all keys.
exec_watch() {
    exec "${ETCDCTL[@]}" watch '' --prefix --rev="$1" --write-out=json
}

# Fails if the data of this machine's member differs from that of the others, and no majority shares it. Members that
# do not answer, or have compacted to another revision, do not count.
has_majority_data() {
    local status endpoints revision own
    status=$("${ETCDCTL[@]}" endpoint status --cluster --write-out=json 2>/dev/null) || true
    endpoints=$(grep -o 'https://[^"]*' <<<"$status" | paste -sd,) || true
    [[ $endpoints == *,* ]] || return 0
    revision=$(etcd_number revision <<<"$status" | sort -n | sed -n 1p)
    own=$("${ETCDCTL[@]}" endpoint status --write-out=json 2>/dev/null | etcd_number member_id) || return 0
    { etcd_at "$endpoints" --command-timeout=15s endpoint hashkv --rev="$revision" --write-out=json 2>/dev/null || true; } |
        sed 's/"Endpoint"/\n/g' | awk -v own="$own" '
            function text(name) { return match($0, "\"" name "\":-?[0-9]+") ? substr($0, RSTART, RLENGTH) : "" }
            /"hash":/ {
                compacted = text("compact_revision"); comparable[compacted]++; equal[compacted, text("hash")]++
                if (text("member_id") == "\"member_id\":" own) { found = 1; mine = compacted; hash = text("hash") }
            }
            END { exit found && 2 * equal[mine, hash] <= comparable[mine] }'
}

# Gives up the lock if the member's data has begun to differ. Recording goes on meanwhile.
compare_data_when_due() {
    ((now - data_compared > COMPARE_MS)) || return 0
    data_compared=$now
    { has_majority_data || kill "$lock" 2>/dev/null || true; } &
}

# Prints the revision at which the newest snapshot began.
find_snapshot_revision() {
    "${ETCDCTL[@]}" get "$WDRIP_MARKER_KEY" --write-out=json | etcd_number mod_revision
}

# Sets `last` to the newest revision that is uploaded or in this machine's spool; at first, to the last snapshot's. A
# position does not count if etcd has gone back to before it.
find_position() {
    local uploaded spooled checkpoint
    uploaded=$("${ETCDCTL[@]}" get "$(position_key "$history")" --print-value-only) || return
    last=0
    if [[ $uploaded =~ ^$history\ ([0-9]+)$ ]] && ((BASH_REMATCH[1] <= revision)); then last=${BASH_REMATCH[1]}; fi
    if [[ $(cat position 2>/dev/null || true) =~ ^$history\ ([0-9a-f]+):([0-9]+)$ ]]; then
        spooled=${BASH_REMATCH[2]}
        checkpoint=$("${ETCDCTL[@]}" get "$CHECKPOINTS${BASH_REMATCH[1]}" --print-value-only) || return
        if [[ -n $checkpoint ]] && ((${checkpoint#*:} >= spooled && spooled > last)); then last=$spooled; fi
    fi
    ((last > 0)) || last=$(find_snapshot_revision)
}

# Revokes the leases of those who are ahead of this machine in the queue for the lock.
take_over() {
    local key
    say "taking over: nothing is uploaded, but this machine reaches the bucket"
    # The other waiting machines take this for progress, and so leave this machine time to upload.
    "${ETCDCTL[@]}" put "${WDRIP_PREFIX}position-claim" "$now" &>/dev/null || return 0
    for key in $("${ETCDCTL[@]}" get "${WDRIP_PREFIX}lock/" --prefix --keys-only --sort-by=CREATE 2>/dev/null || true); do
        [[ ! -s lock-key ]] || break
        "${ETCDCTL[@]}" lease revoke "${key##*/}" &>/dev/null || true
        pause 1
    done
}

# Waits for the lock. Takes it from a holder that is frozen or cut off from the bucket.
await_lock() {
    local position seen='' since due
    read_uptime
    since=$now due=$((now + 2000))
    while [[ ! -s lock-key ]] && is_alive "$lock"; do
        pause 0.5
        read_uptime
        ((now >= due)) || continue
        due=$((now + TAKEOVER_MS / 7))
        position=$("${ETCDCTL[@]}" get "${WDRIP_PREFIX}position" --prefix 2>/dev/null) || continue
        [[ $position == "$seen" ]] || seen=$position since=$now
        if ((now - since > TAKEOVER_MS)); then
            if fetch_credential && probe_bucket; then take_over; fi
        elif [[ ! -e clock-compared ]]; then
            # If the bucket is down when this machine's turn comes, its clock is known to be right.
            probe_bucket || true
        fi
    done
    is_alive "$lock"
}

# Records for as long as this machine can. The watch and the checkpoints all come from one process of etcd.
record() {
    local stop='' member history history_revision revision lineage writer confirmed=0 data_compared
    local last spooled started ended heard heartbeat=0 offset='' compared=no late=2 awaited=0 asked
    member=$(find_member_process)
    if ((member == 0)) || ! has_majority_data; then
        say "not recording: etcd on this machine is not running as a service, or its data differs from the others'"
        rest=$((TAKEOVER_MS / 1000))
        return
    fi
    read_history && find_position || return 0
    say "recording after revision $last"
    # Compare the clocks before the first event gets its time.
    probe_bucket || true
    writer=$(openssl rand -hex 6) spooled=$last started=$now ended=$now heard=$now data_compared=$now
    while [[ -z $stop ]]; do
        follow_watch
        has_room || stop='there is no room for more deltas'
    done
    say "stopped at revision $spooled: $stop"
}

take_turn() {
    local lock rest=0
    : >"$PLAIN/events"
    "${ETCDCTL[@]}" lock --ttl=10 "${WDRIP_PREFIX}lock" >lock-key 2>/dev/null &
    lock=$!
    if await_lock && fetch_credential && is_enabled; then record; fi
    # etcdctl releases the lock on SIGTERM, but would wait forever for a member that is down.
    kill "$lock" 2>/dev/null || true
    pause 2
    kill -KILL "$lock" 2>/dev/null || true
    : >lock-key
    ((rest == 0)) || pause "$rest"
}

rm -f idle wake lock-key ./*.new
mkfifo idle wake
exec 3<>idle 5<>wake
until [[ -s $BACKUP_KEY ]] && read_cluster_id; do pause 5; done
# The machine has joined another etcd cluster, to which its deltas do not belong.
[[ ! -s history || $(<history) == "$cluster" ]] || find spool -type f -delete
echo "$cluster" >history
read_uptime
if [[ ! -s clock-compared || $(<clock-compared) != "$BOOT" ]]; then
    rm -f clock-compared
    store clock-offset $(($(date +%s%3N) - now + 10))
fi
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
