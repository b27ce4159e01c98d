#!/bin/bash
# Stops this master's API server before its etcd member is removed, after which it would return errors.
stop_control_plane
say "stopped"
