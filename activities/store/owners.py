"""Who keeps a cluster: a workflow takes it before it changes anything of it."""

from datetime import UTC, datetime

from temporalio import activity

from activities.store.index import store_record
from activities.store.records import read_record
from activities.support.clients import Clients
from activities.tasks import OwnershipTask
from wdrip.clients.owners import find_owner, write_owner
from wdrip.errors import TemporaryError
from wdrip.models.cluster.owner import Owner
from wdrip.models.cluster.record import ClusterRecord
from wdrip.planning.ownership import choose_epoch


class Owners:
    """Lets workflows take clusters. Of two that take one at the same time, the bucket accepts one."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @activity.defn(no_thread_cancel_exception=True)
    def take_cluster(self, task: OwnershipTask) -> ClusterRecord:
        """The cluster's record, without the workers and with the epoch that its new owner has from now on. A
        former owner is refused at its next step.

        Raises InvalidInput when another installation keeps the cluster and `take_over` is not set.
        """
        any_owners = task.cluster.model_copy(update={"epoch": 0, "as_of": None})
        # An old copy would be written, and what was set since would be lost.
        record = read_record(self._clients, any_owners, fresh=True)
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
            taken = Owner.of(installation, epoch=epoch, run=task.run, since=now)
            if not write_owner(bucket, record.uid, taken):
                raise TemporaryError(f"another workflow is taking over {record.name} right now")
        if record.epoch != epoch:
            record = record.model_copy(update={"epoch": epoch, "updated": now})
            store_record(bucket, record)
        return record.without_workers

    @activity.defn(name="name_owner", no_thread_cancel_exception=True)
    def record_owner(self, task: OwnershipTask) -> None:
        """Name the workflow as the owner of a cluster that has none, because an earlier version made it:
        otherwise any installation could take it unasked."""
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
