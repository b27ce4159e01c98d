"""Whether a workflow may keep a cluster, and with which epoch."""

from wdrip.errors import InvalidInput
from wdrip.models.owner import Owner


def epoch_to_take(
    name: str, epoch: int, owner: Owner | None, *, run: str, installation: str, take_over: bool
) -> int:
    """The epoch with which the workflow whose first run is `run` keeps the cluster `name`: the present one if
    the workflow has it already, otherwise the next.

    epoch: the highest that is known. owner: who has it; None: the cluster is older than owners.

    Raises InvalidInput when another installation keeps the cluster, unless `take_over` is set.
    """
    if owner is None:
        return epoch + 1
    if owner.run == run:
        return owner.epoch
    if not take_over:
        require_installation(name, owner, installation)
    return max(epoch, owner.epoch) + 1


def require_installation(name: str, owner: Owner, installation: str) -> None:
    """Raise InvalidInput when another installation keeps the cluster `name`."""
    if owner.installation != installation:
        raise InvalidInput(
            "name",
            f"{name} has been kept by another installation of wdrip since {owner.since:%Y-%m-%d %H:%M} UTC: "
            f"{owner.installation}",
            f"if it no longer runs or should stop, take the cluster over: `wdrip adopt {name} --take-over`",
        )
