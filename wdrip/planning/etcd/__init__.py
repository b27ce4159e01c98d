"""Rules about etcd: quorum, consistency and space."""
