"""What users write: the cluster's configuration file and `~/.wdrip/config`."""
