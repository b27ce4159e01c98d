#!/bin/bash
# Starts this machine's etcd as the member that add-etcd-learner added. It never changes the membership.
peer=https://$WDRIP_IP:2380
data=/var/lib/etcd/member-data
mark=/var/lib/etcd/member-id

member_line() {
    etcd_at "$WDRIP_ENDPOINTS" member list | grep "^$WDRIP_MEMBER_ID, "
}

# Prints etcd's initial cluster. The member list lacks this member's name until it has started.
initial_cluster() {
    etcd_at "$WDRIP_ENDPOINTS" member list |
        awk -F', ' -v peer="$peer" -v name="$WDRIP_MEMBER_NAME" '{ printf "%s%s=%s", (NR > 1 ? "," : ""), ($4 == peer ? name : $3), $4 }'
}

has_its_data() {
    [[ -d $data && $(cat "$mark" 2>/dev/null) == "$WDRIP_MEMBER_ID" && -e /etc/etcd/etcd.env ]]
}

# Waits for a new learner to announce itself, and restarts it if it has missed the confirmation. That
# happens if the leader's snapshot already contains the announcement, and etcd would repeat it only after seven seconds.
# A learner has no vote, so the restart cannot affect the quorum.
end_stall() {
    local since=$1 until=$((SECONDS + 30)) polls=0
    while ((SECONDS < until)) && [[ $(systemctl is-active etcd || true) == activating ]]; do
        if ((polls > 0)) || journalctl --unit=etcd --since "$since" --output=cat | grep '"applied snapshot"' >/dev/null; then
            if ((++polls > 2)) && [[ $(member_line) == *", started, "*", true" ]]; then
                say "restarting the learner, which has the leader's snapshot but does not serve"
                systemctl restart --no-block etcd
                sleep 0.1
                await_etcd_port
                return
            fi
        fi
        sleep 0.2
    done
}

wait_until 60 "the etcd cluster to know the member $WDRIP_MEMBER_ID" member_line ||
    fail "$NOT_IN_TIME" "etcd: the cluster at $WDRIP_ENDPOINTS does not answer, or has no member $WDRIP_MEMBER_ID"
if has_its_data; then
    say "this machine has the member's data"
    systemctl enable --quiet etcd
    systemctl start --no-block etcd
else
    # A member that has voted must not start again without its data: it could vote twice.
    [[ $(member_line) == *", unstarted, "* ]] ||
        fail "$MEMBER_DATA_LOST" "etcd: the member $WDRIP_MEMBER_ID has run, but its data is not here; remove it and add it again"
    # The cluster would reject data of an earlier membership.
    systemctl stop etcd 2>/dev/null || true
    rm -rf "$data" /etc/etcd/has-run
    mkdir -p /var/lib/etcd
    echo "$WDRIP_MEMBER_ID" | write_file "$mark" 600 >/dev/null
    began=$(date '+%F %T')
    start_etcd existing "$(initial_cluster)"
    end_stall "$began"
fi
wait_until 120 "the member to answer" etcd_at "https://$WDRIP_IP:2379" endpoint status ||
    give_up_on_etcd "the new member does not answer"
etcd_at "$WDRIP_ENDPOINTS" member list
