#!/bin/bash
# Starts a one-member etcd. Existing data is preserved; etcd then ignores the initial cluster.

# Check the port first: after a refused connection, etcdctl waits a second before it tries again.
is_healthy() {
    (: <"/dev/tcp/$WDRIP_IP/2379") && etcd_at "https://$WDRIP_IP:2379" endpoint health
}

start_etcd new "$WDRIP_MEMBER_NAME=https://$WDRIP_IP:2380"
wait_until 90 "etcd to be healthy" is_healthy || give_up_on_etcd "the first member did not become healthy"
etcd_at "https://$WDRIP_IP:2379" member list
