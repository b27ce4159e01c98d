"""Plans the repair of unhealthy masters and worker nodes, and of a control plane that is down."""
