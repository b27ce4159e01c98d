"""Writing the MasterSet for `wdrip scale`."""

from temporalio import activity

from activities.api.session import cluster_api
from activities.store.records import read_record
from activities.support.clients import Clients
from activities.tasks import ScaleTask
from wdrip.clients.errors import extract_refusal
from wdrip.errors import PermanentError, TemporaryError


class MasterSets:
    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @activity.defn(no_thread_cancel_exception=True)
    def set_replicas(self, task: ScaleTask) -> None:
        """Write the MasterSet's `spec.replicas`, as `kubectl scale` does.

        Raises PermanentError if there is no MasterSet or the write is refused. The workflow retries later,
        and does other work meanwhile.
        """
        with cluster_api(self._clients, read_record(self._clients, task.cluster)) as api:
            try:
                api.set_replicas(task.replicas)
            except TemporaryError as error:
                if extract_refusal(error):
                    raise PermanentError(str(error)) from None
                raise
