#!/bin/bash
# Installs or updates the service that records etcd's changes. It waits for etcd and for its credential by itself.
changed=$(printf %s "$WDRIP_PROGRAM" | write_file /usr/local/lib/wdrip/recorder 755)
changed+=$(printf %s "$WDRIP_UNIT" | write_file /etc/systemd/system/wdrip-recorder.service 644)
# This also reloads the unit files.
systemctl enable --quiet wdrip-recorder
[[ -z $changed ]] || systemctl stop wdrip-recorder
systemctl start --no-block wdrip-recorder
