#!/bin/bash
# Helpers for changing etcd's membership. They run on a machine that is a healthy member.

# The members, one a line: id, status, name, peer URL, client URL, whether a learner.
members() {
    etcd_at "$LOCAL_ETCD" member list
}

# member FIELD VALUE: the lines of $listed whose field (a number, from 1) is VALUE.
member() {
    awk -F', ' -v field="$1" -v value="$2" '$field == value' <<<"$listed"
}

# Reads the members into $listed.
list_members() {
    local attempt
    for attempt in 1 2 3 4 5; do
        listed=$(members) && return
        say "etcd on this machine did not list its members (attempt $attempt)"
        sleep 1
    done
    give_up_on_etcd "the member on this machine does not answer"
}

# nth_field N LINE
nth_field() {
    cut -d, -f"$1" <<<"$2" | tr -d ' '
}

# status_of CLIENT_URL: endpoint, id, is leader, is learner, term, index. Since 3.6 etcdctl prints more before these.
status_of() {
    etcd_at "$1" --command-timeout=2s endpoint status 2>/dev/null | awk -F', ' -v OFS=', ' '{
        for (i = 3; i < NF && $i != "true" && $i != "false"; i++);
        print $1, $2, $i, $(i + 1), $(i + 2), $(i + 3)
    }'
}

# Prints the leader's status line; nothing if no leader responds.
leader_status() {
    local line status
    while IFS= read -r line; do
        status=$(status_of "$(nth_field 5 "$line")") || continue
        [[ $(nth_field 3 "$status") != true ]] || echo "$status"
    done < <(member 6 false | awk '/, started, /') | head -1
}
