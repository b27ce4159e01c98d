#!/bin/bash
# Defragments this machine's etcd member. A full etcd accepts writes again afterwards, unless a member is still too
# large.
endpoint=https://$WDRIP_IP:2379
limit=$(sed -n 's/^ETCD_QUOTA_BACKEND_BYTES=//p' /etc/etcd/etcd.env)

# shellcheck disable=SC2329 # wait_until calls it
has_leader() {
    [[ $(etcd_at "$endpoint" endpoint status --write-out=json) =~ \"leader\":[1-9] ]]
}

has_leader || fail "$NOT_IN_TIME" "etcd: the member at $endpoint does not answer, or has no leader"
! is_full "$endpoint" || compact "$endpoint"
defragment "$endpoint" "$WDRIP_DEADLINE"
wait_until 60 "etcd to have a leader" has_leader || give_up_on_etcd "it does not answer after it was defragmented"
if is_full "$endpoint"; then
    # A member that does not respond raises the alarm again later if it is still full.
    sizes=$(etcd_at "$endpoint" endpoint status --cluster --write-out=json 2>/dev/null) || true
    largest=$(etcd_number dbSize <<<"$sizes" | sort -n | tail -1)
    say "the largest member has $largest of $limit bytes"
    if ((largest < limit)); then
        etcd_at "$endpoint" alarm disarm
    fi
fi
