#!/bin/bash
# Prints the names of all Nodes, from this master's own API server.
kubectl --kubeconfig /etc/kubernetes/admin.conf --request-timeout=30s get nodes --output=name | sed 's,^node/,wdrip-node ,'
