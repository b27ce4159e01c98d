"""Records which workflow owns a cluster. A workflow must become the owner before it changes anything."""

from datetime import UTC, datetime

from temporalio import activity

from activities.store.index import store_record
from activities.store.records import read_record
from activities.support.clients import Clients
from activities.tasks import OwnershipTask
from wdrip.errors import TemporaryError
from wdrip.models.cluster.owner import Owner
from wdrip.models.cluster.record import ClusterRecord
from wdrip.planning.ownership import choose_epoch
from wdrip.store.owners import find_owner, write_owner


class Owners:
    """If two workflows claim a cluster at the same time, the bucket's conditional write lets one succeed."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @activity.defn(no_thread_cancel_exception=True)
    def take_cluster(self, task: OwnershipTask) -> ClusterRecord:
        """Make the workflow the owner. Return the record with the new epoch, without the worker nodes.

        The previous owner is rejected at its next step. Raises InvalidInput if another installation manages
        the cluster and `take_over` is not set.
        """
        any_epoch = task.cluster.model_copy(update={"epoch": 0, "as_of": None})
        # Writing a stale copy back would lose the changes made since.
        record = read_record(self._clients, any_epoch, fresh=True)
        bucket, now = self._clients.bucket(record.provider), datetime.now(UTC)
        owner, installation = find_owner(bucket, record.uid), self._clients.installation()
        epoch = choose_epoch(
            record.name,
            record.epoch,
            owner,
            run=task.run,
            installation=installation,
            take_over=task.take_over,
        )
        if owner is None or owner.epoch != epoch:
            new_owner = Owner.of(installation, epoch=epoch, run=task.run, since=now)
            if not write_owner(bucket, record.uid, new_owner):
                raise TemporaryError(f"another workflow is taking over {record.name} right now")
        if record.epoch != epoch:
            record = record.model_copy(update={"epoch": epoch, "updated": now})
            store_record(bucket, record)
        return record.without_workers

    @activity.defn(name="name_owner", no_thread_cancel_exception=True)
    def record_owner(self, task: OwnershipTask) -> None:
        """Record the owner of a cluster from a version that recorded none. Otherwise any installation could
        adopt it without `--take-over`."""
        record = read_record(self._clients, task.cluster)
        bucket = self._clients.bucket(record.provider)
        if find_owner(bucket, record.uid) is None:
            owner = Owner.of(
                self._clients.installation(),
                epoch=record.epoch,
                run=task.run,
                since=datetime.now(UTC),
            )
            write_owner(bucket, record.uid, owner)
