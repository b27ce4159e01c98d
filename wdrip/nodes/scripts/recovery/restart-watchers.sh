#!/bin/bash
# Restarts containers inside their pods, for a cluster that would refuse new pods.
for component in $WDRIP_PROGRAMS; do
    restart_component "$component" SIGTERM
done
