#!/bin/bash
# Undoes the fence of inspect-old-master.sh. The kubelet starts the API server.
exec 7>/run/wdrip/fence.lock
flock 7
: >"/run/wdrip/unfenced-$WDRIP_FENCE"
systemctl start kubelet
