#!/bin/bash
# Forwards the pods' connections to the Service `kubernetes` for a minute, while kube-proxy starts. A connection that is
# opened before kube-proxy has written its rules stays without them, so CoreDNS would wait for it to fail, and back off.
# wdrip checks Services from the machine itself, to which this rule does not apply.
rule="PREROUTING -w -t nat -i cni0 -p tcp -d $WDRIP_SERVICE_IP --dport 443 -j DNAT --to-destination $WDRIP_SERVER"
systemd-run --unit=wdrip-api-service /bin/bash -c "iptables -A $rule || exit 0; trap 'iptables -D $rule' EXIT; sleep 60" ||
    say "note: pods reach the API server once kube-proxy runs"
