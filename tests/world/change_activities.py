"""The plan of a change on the simulated world: the real planner, without preflight checks."""

from collections.abc import Callable

from temporalio import activity

from tests.world.local_data import list_world_losses
from tests.world.stocked import PACKAGE
from tests.world.world import World
from wdrip.models.backup.index import BackupIndex
from wdrip.models.change.plan import ChangePlan, PlanTask
from wdrip.models.change_state.manifests import Inventory
from wdrip.models.config.manifests import Manifest
from wdrip.models.package import PackageEntry
from wdrip.models.reconcile.memory import Memory
from wdrip.package.versions import companions
from wdrip.planning.change.machines import PlannedRollouts
from wdrip.planning.change.manifests import index_objects, with_manifests
from wdrip.planning.change.plan import plan_request, require_well_formed, with_plan_digest
from wdrip.planning.change.rollback import plan_finalize, plan_rollback
from wdrip.planning.change.rotation import plan_rotation


def package_of(version: str) -> PackageEntry:
    """Return the package that `wdrip build` makes for this version of Kubernetes."""
    runs = companions(version)
    versions = {"kubernetes": version, "etcd": runs.etcd, "containerd": runs.containerd}
    name = f"kubernetes-v{version}-linux-amd64"
    return PACKAGE.model_copy(update={"name": name, "versions": PACKAGE.versions.model_copy(update=versions)})


OLD, NEW = package_of("1.36.8"), package_of("1.37.3")
_MANIFEST = Manifest(
    file="web.yaml", content={"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}}
)


def change_activities(world: World) -> list[Callable[[PlanTask], object]]:
    @activity.defn(no_thread_cancel_exception=True)
    def plan_change(task: PlanTask) -> ChangePlan:
        with world.look("plan_change"):
            record = world.index[task.cluster.name]
        require_well_formed(task.request)
        seen = world.cluster.observed(record, Memory()).observation
        if task.request.rotate:
            plan = plan_rotation(record, task.request.rotate, seen.members, seen.at)
        elif task.request.back:
            backups = BackupIndex.of(entry for entry in world.store if entry.name == record.name)
            plan = plan_rollback(record, seen.machines, seen.members, backups, seen.at)
        elif task.request.finalize:
            plan = plan_finalize(record, seen.machines)
        else:
            plan = plan_request(record, task.request, [OLD, NEW], "exact")
            if reference := task.request.manifests_reference:
                plan = with_manifests(plan, record, index_objects([_MANIFEST]), Inventory(), {}, reference)
        rollouts = PlannedRollouts.of(record, plan.stages, plan.template)
        masters = [machine for machine in seen.machines if rollouts.replaces(machine, None, Memory())]
        plan = plan.model_copy(update={"local_data": list_world_losses(world, masters)})
        return with_plan_digest(plan, record)

    @activity.defn(no_thread_cancel_exception=True)
    def store_setups(task: PlanTask) -> None:
        with world.call("store_setups"):
            assert task.request.setup_reference

    return [plan_change, store_setups]
