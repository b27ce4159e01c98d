#!/bin/bash
# Adds a member as a learner. A learner does not count for the quorum, so its failure costs the cluster nothing.
peer=https://$WDRIP_NEW_IP:2380
list_members
known=$(member 4 "$peer")
if [[ -n $known ]]; then
    name=$(nth_field 3 "$known")
    [[ -z $name || $name == "$WDRIP_NEW_NAME" ]] ||
        fail "$NO_SUCH_MEMBER" "etcd: $peer belongs to the member $name; remove that one first"
    say "the cluster knows this machine: $known"
else
    say "adding $peer as a learner"
    until refusal=$(etcd_at "$LOCAL_ETCD" member add "$WDRIP_NEW_NAME" --learner --peer-urls="$peer" 2>&1); do
        say "$refusal"
        # etcd counts a member as healthy only after it has been connected for five seconds.
        [[ $refusal == *"unhealthy cluster"* && $SECONDS -lt 7 ]] || break
        sleep 0.5
    done
    # Query again: the reply may be lost although the member was added.
    list_members
    known=$(member 4 "$peer")
    [[ -n $known ]] || fail 1 "etcd: $peer was not added: $(tail -1 <<<"$refusal")"
fi
echo "member: $(nth_field 1 "$known")"
