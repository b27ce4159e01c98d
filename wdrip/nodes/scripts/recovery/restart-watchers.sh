#!/bin/bash
# Restarts containers inside their pods, for a cluster that would refuse new pods.
for program in $WDRIP_PROGRAMS; do
    restart_component "$program" SIGTERM
done
