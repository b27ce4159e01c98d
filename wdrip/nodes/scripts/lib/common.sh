#!/bin/bash
# Included by every operation's script: strict mode, log messages, waiting with a deadline.
set -Eeuo pipefail
umask 022
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/root LC_ALL=C
trap 'echo "ERROR: line $LINENO: exit code $? from: $BASH_COMMAND" >&2' ERR

# say MESSAGE: logs a line with the time of day (UTC).
say() {
    printf '%s %s\n' "$(date -u +%H:%M:%S)" "$*"
}

# fail CODE MESSAGE: logs the error as the last line, and exits.
fail() {
    local code=$1
    shift
    printf 'ERROR: %s\n' "$*"
    exit "$code"
}

# sha256_of [FILE]: in hex; reads standard input by default. openssl uses the CPU's SHA instructions, and is five times
# as fast as coreutils.
sha256_of() {
    openssl dgst -sha256 -r "$@" | cut -d' ' -f1
}

# write_file PATH MODE: writes standard input to the file atomically, so that even a power cut leaves either the old or
# the new content. Prints "changed" if the content differs.
write_file() {
    mkdir -p "$(dirname "$1")"
    # `set -e` does not apply in a command substitution.
    (umask 077 && cat >"$1.new") || exit
    chmod "$2" "$1.new"
    if cmp -s "$1.new" "$1"; then
        rm -f "$1.new"
    else
        sync_file "$1.new" && mv -f "$1.new" "$1" && sync_file "${1%/*}" || exit
        echo changed
    fi
}

# On a master of a rotated cluster, adapts the files that kubeadm has just written. See adapt-to-rotation.sh.
adapt_to_rotation() {
    [[ ! -e /etc/wdrip/rotation/adapt ]] || bash /etc/wdrip/rotation/adapt
}

# wait_until SECONDS WHAT COMMAND...: repeats the command until it succeeds; returns 1 after SECONDS.
wait_until() {
    local seconds=$1 what=$2 began=$SECONDS
    shift 2
    say "waiting up to ${seconds}s for $what"
    until "$@" >/dev/null 2>&1; do
        if ((SECONDS - began >= seconds)); then
            say "gave up after ${seconds}s: $what"
            return 1
        fi
        sleep 0.3
    done
    say "$what: yes, after $((SECONDS - began))s"
}

# tail_unit UNIT LINES: the end of a unit's journal, for the log of a failure.
tail_unit() {
    echo "--- $1: $(systemctl show --property=ActiveState,SubState,NRestarts "$1" | paste -sd' ' || true)"
    journalctl --unit="$1" --no-pager --lines="$2" --output=cat 2>&1 | cut -c1-240 || true
}

# fail_with_unit UNIT WHAT: fails with the unit's last fatal log line, for a unit that is not healthy in time.
fail_with_unit() {
    local reason
    reason=$(journalctl --unit="$1" --no-pager --lines=200 --output=cat 2>/dev/null |
        grep -E '"level":"(fatal|panic)"|level=fatal| C \| |^panic: |^containerd: ' | tail -1 |
        sed -E 's/^.*"msg"://; s/,"stacktrace".*//' | cut -c1-300 || true)
    tail_unit "$1" 60
    fail "$NOT_IN_TIME" "$2${reason:+: $reason}"
}
