#!/bin/bash
# Runs one phase of the user's set-up: the scripts in its index that have not succeeded yet. Their output may hold
# secrets, so it goes to a file and is printed only in encrypted form. A script's failure is reported with exit code 0.
current=$WDRIP_ROOT/current
phase=$current/$WDRIP_PHASE
# In base64, this fits into what the launcher returns.
output_bytes=10000
has_run=no

# finish RESULT
finish() {
    if [[ $has_run == yes ]]; then
        echo "wdrip-setup-output $(tail -c "$output_bytes" "$phase/output" |
            openssl enc -aes-256-cbc -md sha256 -pass "file:$current/output.key" 2>/dev/null | base64 --wrap=0)"
    fi
    echo "wdrip-setup $1"
    exit 0
}

# finish_failed REASON
finish_failed() {
    echo "$1" >"$phase/failure"
    finish "failed $1"
}

# run_entry NUMBER FIELD
run_entry() {
    local code=0 began=$SECONDS left=$((WDRIP_PHASE_SECONDS - SECONDS))
    local limit="$WDRIP_PHASE_SECONDS s for all commands together"
    has_run=yes
    # A command that reboots the machine would otherwise run again and again.
    if [[ -e $phase/$1.started ]]; then
        rm "$phase/$1.started"
        finish_failed "$2 was interrupted, for example by a reboot"
    fi
    : >"$phase/$1.started"
    say "$2" >>"$phase/output"
    if ((WDRIP_SECONDS <= left)); then
        left=$WDRIP_SECONDS limit="$WDRIP_SECONDS s"
    fi
    # To timeout, 0 means no limit.
    ((left > 0)) || left=1
    env -u PRIVATE -u LC_ALL timeout --kill-after=5 "$left" /bin/bash -e "$phase/$1.sh" \
        >>"$phase/output" 2>&1 </dev/null || code=$?
    if ((code == 0)); then
        mv "$phase/$1.started" "$phase/$1.done"
        return
    fi
    rm "$phase/$1.started"
    if ((SECONDS - began >= left && (code == 124 || code == 137))); then
        finish_failed "$2 exceeded the time limit of $limit"
    fi
    finish_failed "$2 failed with exit code $code"
}

cd /
if [[ $WDRIP_PHASE == pre ]]; then
    ln -sfn "$WDRIP_FOLDER" "$current"
elif [[ ! -e $current ]]; then
    finish "done"
elif [[ -e $current/pre/failure ]]; then
    finish "failed $(<"$current/pre/failure")"
fi
while read -r number field; do
    [[ -e $phase/$number.done ]] || run_entry "$number" "$field"
done <"$phase/index"
rm -f "$phase/failure"
finish "done"
