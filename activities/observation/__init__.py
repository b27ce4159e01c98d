"""Observing a cluster: its machines, etcd members, Nodes and pods."""
