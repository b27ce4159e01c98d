#!/bin/bash
# Restarts kube-proxy and CoreDNS within their pods, for a cluster that would refuse new pods.
restart_program kube-proxy SIGTERM
restart_program coredns SIGTERM
