"""Decisions about backups: when to take one, from which etcd member, and which to retain."""
