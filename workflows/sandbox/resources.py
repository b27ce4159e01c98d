"""Tracks the machine, holds and uploads of one sandbox, so that they are removed even after a failure."""

from datetime import timedelta

from temporalio import workflow
from temporalio.common import SearchAttributeKey

with workflow.unsafe.imports_passed_through():
    from activities.sandbox.backups import SandboxBackups
    from activities.sandbox.dumps import SandboxDumps
    from activities.sandbox.machines import SandboxMachines
    from activities.sandbox.tasks import (
        ChooseTask,
        ChosenBackup,
        DumpTask,
        Leftovers,
        OpenTask,
        SandboxTask,
    )
    from wdrip import names
    from wdrip.models.cluster.record import ClusterKey, MachineRecord
    from wdrip.models.cluster.reference import find_missing_field
    from wdrip.models.sandbox.dump import DumpRequest
    from wdrip.models.sandbox.machine import Purpose
    from wdrip.names import Queue
from workflows.common.failures import reject_if
from workflows.common.run_activity import run_activity

BUCKET_DEADLINE = timedelta(minutes=2)
_MACHINE_DEADLINE = timedelta(minutes=10)
_REMOVAL_DEADLINE = timedelta(minutes=10)


class SandboxResources:
    def __init__(self, purpose: Purpose, request: DumpRequest) -> None:
        """Start with no resources. `request` names the cluster in whose network the machine runs."""
        self.cluster = ClusterKey(name=request.cluster, uid=request.uid, provider=request.provider)
        self.leftovers = Leftovers(provider=request.provider, token=workflow.uuid4().hex[:12])
        self.machine: MachineRecord | None = None
        self._purpose = purpose
        self._launch: SandboxTask | None = None
        """Set before the launch, so that the machine of a failed launch is released too."""

    async def choose(self, request: DumpRequest) -> ChosenBackup:
        """Validate the request, choose its backup, and protect the backup from retention."""
        reject_if(find_missing_field(request.cluster, request))
        task = ChooseTask(request=request, token=self.leftovers.token)
        backup = await run_activity(
            SandboxBackups.choose_sandbox_backup,
            task,
            "Choose and hold the backup",
            BUCKET_DEADLINE,
            Queue.PASSES,
        )
        held = dict.fromkeys([*self.leftovers.held, (backup.entry.name, backup.entry.date)])
        self.leftovers = self.leftovers.model_copy(update={"held": tuple(held)})
        return backup

    async def provide_machine(self, backup: ChosenBackup) -> OpenTask:
        """Launch the machine unless it is already running, and return the task that opens the backup."""
        if self.machine is None:
            self._launch = SandboxTask(
                cluster=self.cluster, purpose=self._purpose, token=self.leftovers.token, since=workflow.now()
            )
            self.machine = await run_activity(
                SandboxMachines.launch_sandbox,
                self._launch,
                "Launch a machine",
                _MACHINE_DEADLINE,
                Queue.BACKUPS,
            )
        return OpenTask(cluster=self.cluster, machine=self.machine, backup=backup)

    async def begin_dump(self, task: OpenTask, request: DumpRequest) -> DumpTask:
        """Begin the upload of a dump, register it for cleanup, and return the task that writes the dump."""
        upload = await run_activity(
            SandboxDumps.begin_dump, task, "Begin an upload", BUCKET_DEADLINE, Queue.PASSES
        )
        self.leftovers = self.leftovers.model_copy(update={"uploads": (*self.leftovers.uploads, upload)})
        return DumpTask(**dict(task), upload=upload, request=request)

    async def release_machine(self) -> None:
        """Delete the machine, if one may have been launched."""
        if self._launch is not None:
            instance_id = self.machine.instance_id if self.machine else ""
            task = self._launch.model_copy(update={"instance_id": instance_id})
            await run_activity(SandboxMachines.release_sandbox, task, "Delete the machine", _REMOVAL_DEADLINE)
            self._launch = None


async def remove_leftovers(leftovers: Leftovers) -> None:
    """Delete a sandbox's dumps, and let retention delete the backups that it used."""
    if leftovers.held:
        summary = "Delete the dumps, and release the backups"
        await run_activity(SandboxBackups.remove_sandbox_leftovers, leftovers, summary, _REMOVAL_DEADLINE)


def show_operation(cluster: str, operation: str) -> None:
    """Set the search attributes with which the Web UI finds a cluster's workflows."""
    values = {names.SEARCH_CLUSTER: cluster, names.SEARCH_OPERATION: operation}
    workflow.upsert_search_attributes(
        [SearchAttributeKey.for_keyword(name).value_set(value) for name, value in values.items()]
    )
