"""`iaas.workerCount`, which adds no machines."""

from wdrip.errors import InvalidInput
from wdrip.models.config.cluster import ClusterConfig


def require_no_workers(config: ClusterConfig) -> None:
    """Raise InvalidInput if `iaas.workerCount` asks for more than the single master that 0 and 1 give."""
    if (count := config.iaas.worker_count) > 1:
        raise InvalidInput(
            "iaas.workerCount",
            f"is {count}, but worker nodes come only from NodePools",
            f"remove it, and set `spec.infra.desiredCapacity: {count}` in the NodePool default-nodepool "
            "when the cluster runs",
        )
