"""Decides whether a workflow may manage a cluster, and with which epoch."""

from wdrip.errors import InvalidInput
from wdrip.models.cluster.owner import Owner, get_namespace_id
from wdrip.models.cluster.record import ClusterKey, ClusterRecord


def choose_epoch(
    name: str, epoch: int, owner: Owner | None, *, run: str, installation: str, take_over: bool
) -> int:
    """Return a workflow's ownership epoch: a number that increases whenever the cluster gets a new owner.

    Raises InvalidInput if another installation manages the cluster, unless `take_over` is set.

    epoch: the highest epoch known so far.
    owner: the workflow that owns the cluster now; None for clusters of 0.3.0 and earlier.
    run: the ID of the asking workflow's first run. If that workflow is the owner, it keeps its epoch.
    """
    if owner is None:
        return epoch + 1
    if owner.run == run:
        return owner.epoch
    # `require_installation` compares Temporal's namespace ids, which change if Temporal loses its database.
    # Skip that check if the owner has the same Temporal address, since it is then the same installation.
    if not take_over and not has_address(owner, installation):
        require_installation(name, owner, installation)
    return max(epoch, owner.epoch) + 1


def may_be_newer(stored: ClusterRecord, known: ClusterKey) -> bool:
    """True if the bucket's record has a write that the workflow had not made when it made the key."""
    if stored.revision.number or known.revision.number:
        return not known.revision.includes(stored.revision)
    return known.as_of is not None and stored.updated > known.as_of


def choose_record(stored: ClusterRecord | None, written: ClusterRecord) -> ClusterRecord:
    """Return what the index must hold after a workflow's write: `stored` itself, if that is newer.

    The worker nodes come from the stored record, because a workflow's copy does not list them.
    """
    if stored is not None and not written.revision.includes(stored.revision):
        return stored
    written = written.model_copy(update={"revision": written.revision.as_stored})
    return written.with_workers_of(stored) if stored else written


def is_installation(owner: Owner, installation: str) -> bool:
    """True if the owner's workflow runs in that installation. Namespace ids are compared if both are known,
    and otherwise Temporal's addresses."""
    if owner.namespace_id and get_namespace_id(installation):
        return owner.namespace_id == get_namespace_id(installation)
    return has_address(owner, installation)


def has_address(owner: Owner, installation: str) -> bool:
    """True if the owner uses the installation's Temporal address. `localhost` equals 127.0.0.1."""
    addresses = {
        one.replace(" at 127.0.0.1:", " at localhost:") for one in (owner.installation, installation)
    }
    return len(addresses) == 1


def require_installation(name: str, owner: Owner, installation: str) -> None:
    """Raise InvalidInput if another installation manages the cluster `name`."""
    if not is_installation(owner, installation):
        raise InvalidInput(
            "name",
            f"{name} has been managed by another installation of wdrip "
            f"since {owner.since:%Y-%m-%d %H:%M} UTC: {owner.installation}",
            "if that installation is gone or should stop, take the cluster over: "
            f"`wdrip adopt {name} --take-over`",
        )
