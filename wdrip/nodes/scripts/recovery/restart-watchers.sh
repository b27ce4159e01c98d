#!/bin/bash
# Restarts programs within their pods, for a cluster that would refuse new pods.
for program in $WDRIP_PROGRAMS; do
    restart_program "$program" SIGTERM
done
