"""The activities of a recovery, on the simulated world."""

from collections import Counter
from datetime import UTC, datetime

from temporalio import activity

from activities.tasks import (
    AddonsTask,
    OfferTask,
    PolicyApproval,
    PolicyApprovalTask,
    RecoveredTrust,
    RecoverTask,
    RetireTask,
    SizesTask,
)
from tests.world.last_changes_activities import LastChangesActivities
from tests.world.machines import Host
from tests.world.world import World
from wdrip import names
from wdrip.errors import QuorumBackError
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.backup.index import BackupIndex, Verification, VerificationKind
from wdrip.models.cluster.record import ClusterKey, ClusterRecord, MachineRecord
from wdrip.models.config.network import Network
from wdrip.models.observation.addon import AddonHealth
from wdrip.models.reconcile.decision import Wait
from wdrip.models.reconcile.memory import Memory
from wdrip.models.recovery.plan import RecoveryPlan, RestoredEtcd
from wdrip.models.recovery.stages import with_last_changes
from wdrip.planning.recovery.approval import decide_auto_approval, describe_quorum_return
from wdrip.planning.recovery.doubts import describe_newer_backup
from wdrip.planning.recovery.plan import RecoveryTarget, plan_recovery, resolve_source
from wdrip.planning.recovery.sizes import compare_sizes, plan_sizes

_VERSIONS = ("v1.20.2", "3.4.23")


class RecoveryActivities(LastChangesActivities):
    """Offers, proves, switches and takes back. Rules that must hold are the cluster's `broken_rules`."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._former_roles: dict[str, str] = {}
        """By instance id, of machines that were set aside."""

    @activity.defn(no_thread_cancel_exception=True)
    def offer_recovery(self, task: OfferTask) -> RecoveryPlan:
        with self._world.look("offer_recovery"):
            source = task.request.source or task.cluster.name
            index = BackupIndex.of(item for item in self._world.store if item.name == source)
            plan = plan_recovery(
                resolve_source(task.request, task.cluster, index, "", ""),
                RecoveryTarget(task.cluster.name, *_VERSIONS, task.wanted_masters),
                index,
                {entry.path: entry.size for entry in index.entries},
                datetime.now(UTC),
                date=task.request.date,
                sizes_choice=task.request.sizes,
                only_while_lost=task.only_while_lost,
            )
            now = self._world.kept_objects.get(task.cluster.name)
            sizes = compare_sizes(task.request.sizes, self._at_backup(), now, task.wanted_masters)
            plan = plan.with_doubt(describe_newer_backup(plan, index) if task.request.is_for_newest else "")
            return with_last_changes(
                plan.model_copy(update={"sizes": sizes, "newest": task.request.is_for_newest})
            )

    @activity.defn(no_thread_cancel_exception=True)
    def check_auto_approval(self, task: PolicyApprovalTask) -> PolicyApproval:
        with self._world.look("check_auto_approval"):
            policy, now = self._record(task.cluster).config.quorum_loss, datetime.now(UTC)
            last = task.last_automatic
            found = decide_auto_approval(policy, task.lost, task.since, task.plan, now, last_automatic=last)
            return PolicyApproval(wait=found) if isinstance(found, Wait) else PolicyApproval(by=found.by)

    def _at_backup(self) -> StoredObjects | None:
        """What every backup holds, if the world says so."""
        if self._world.restored is None:
            return None
        replicas, pools = self._world.restored
        return StoredObjects.of(
            "",
            datetime.now(UTC),
            {"metadata": {"name": "masterset"}, "spec": {"replicas": replicas}},
            [
                {"metadata": {"name": name}, "spec": {"infra": {"desiredCapacity": desired}}}
                for name, desired in pools.items()
            ],
        )

    # --- identity and schedule --------------------------------------------------------------------

    # Not asynchronous as the real ones are: what hangs here must not hold up the worker's loop.

    @activity.defn(no_thread_cancel_exception=True)
    def pause_backups(self, task: RecoverTask) -> None:
        with self._world.call("pause_backups"):
            self._world.schedules.pop(task.cluster.name, None)
            self._world.paused.add(task.cluster.name)

    @activity.defn(no_thread_cancel_exception=True)
    def resume_backups(self, task: RecoverTask) -> None:
        with self._world.call("resume_backups"):
            self._world.schedules[task.cluster.name] = self._world.index[task.cluster.name].config.backup
            self._world.paused.discard(task.cluster.name)

    @activity.defn(no_thread_cancel_exception=True)
    def stage_identity(self, task: RecoverTask) -> Network:
        with self._world.call("stage_identity"):
            self._world.secrets.add(_staged(task))
            return self._record(task.cluster).config.network

    @activity.defn(no_thread_cancel_exception=True)
    def adopt_identity(self, task: RecoverTask) -> RecoveredTrust | None:
        with self._world.call("adopt_identity"):
            self._world.identity[task.cluster.name] = task.plan.source

    @activity.defn(no_thread_cancel_exception=True)
    def roll_back_identity(self, task: RecoverTask) -> None:
        with self._world.call("roll_back_identity"):
            self._world.secrets.discard(_staged(task))
            self._world.identity.pop(task.cluster.name, None)

    @activity.defn(no_thread_cancel_exception=True)
    def delete_previous_secrets(self, task: RetireTask) -> None:
        with self._world.call("delete_previous_secrets"):
            self._world.secrets.discard(f"{task.cluster.name}/{task.attempt_id}")

    # --- the new master ---------------------------------------------------------------------------

    @activity.defn(no_thread_cancel_exception=True)
    def build_recovery_master(self, task: RecoverTask) -> MachineRecord:
        with self._world.call("build_recovery_master"):
            zone = self._record(task.cluster).config.iaas.zoneid
            host = self._cluster.add_host(task.attempt_id, zone, names.ROLE_COMING)
            self._world.machines[host.id] = (task.cluster.uid, host.record)
            return host.record.model_copy(update={"role": names.ROLE_MASTER})

    @activity.defn(no_thread_cancel_exception=True)
    def run_restore_test(self, task: RecoverTask) -> Verification:
        with self._world.call("run_restore_test"):
            entry = task.backup
            ok = entry.date not in self._world.bad_backups
            verdict = Verification(
                verified_at=datetime.now(UTC),
                kind=VerificationKind.DRILL,
                ok=ok,
                reason="" if ok else "its sha256 is not the one of the index",
            )
            others = [item for item in self._world.store if item.path != entry.path]
            self._world.store = [*others, entry.with_verdict(verdict)]
            if ok:
                self._world.proven.add(entry.date)
            return verdict

    @activity.defn(no_thread_cancel_exception=True)
    def restore_backup(self, task: RecoverTask) -> RestoredEtcd:
        with self._world.call("restore_backup"):
            self._must(task.backup.date in self._world.proven, "a backup is proven before it is restored")
        return RestoredEtcd(revision=100, live_keys=10)

    @activity.defn(no_thread_cancel_exception=True)
    def start_restored_control_plane(self, task: RecoverTask) -> None:
        with self._world.call("start_restored_control_plane"):
            running = [master for master in self._cluster.masters() if master.status == "Running"]
            self._must(not task.plan.in_place or not running, "the old masters rest before the new one acts")

    @activity.defn(no_thread_cancel_exception=True)
    def remove_stale_nodes(self, task: RecoverTask) -> tuple[str, ...]:
        with self._world.call("remove_stale_nodes"):
            return ()

    @activity.defn(no_thread_cancel_exception=True)
    def check_restored_node(self, task: RecoverTask) -> None:
        with self._world.call("check_restored_node"):
            pass

    @activity.defn(no_thread_cancel_exception=True)
    def finish_recovery_setup(self, task: RecoverTask) -> str:
        with self._world.call("finish_recovery_setup"):
            return ""

    @activity.defn(no_thread_cancel_exception=True)
    def release_recovery_master(self, task: RecoverTask) -> None:
        with self._world.call("release_recovery_master"):
            for host in self._hosts(names.ROLE_COMING):
                if host.token == task.attempt_id:
                    del self._cluster.hosts[host.id]
                    self._world.machines.pop(host.id, None)

    @activity.defn(no_thread_cancel_exception=True)
    def confirm_quorum_lost(self, task: RecoverTask) -> None:
        with self._world.look("confirm_quorum_lost"):
            self._require_loss(self._record(task.cluster))

    def _require_loss(self, record: ClusterRecord) -> None:
        seen = self._cluster.observed(record, Memory()).observation
        back = describe_quorum_return(seen.api, seen.members)
        if back:
            raise QuorumBackError(f"{back}, and nothing was changed yet: the recovery ends")

    # --- old machines and the switch --------------------------------------------------------------

    @activity.defn(no_thread_cancel_exception=True)
    def stop_old_machines(self, task: RecoverTask) -> tuple[str, ...]:
        with self._world.call("stop_old_machines"):
            if task.plan.only_while_lost and not self._hosts(names.ROLE_RETIRED):
                self._require_loss(self._record(task.cluster))
            kept = {_built(task).instance_id}
            if task.plan.in_place:
                kept |= {host.id for host in self._hosts(names.ROLE_WORKER)}
            old = [each for key, each in self._cluster.hosts.items() if key not in kept]
            for host in old:
                self._former_roles[host.id] = host.role
                host.role = names.ROLE_RETIRED
                host.status = "Stopped"
            return tuple(item.id for item in old)

    @activity.defn(no_thread_cancel_exception=True)
    def restart_old_machines(self, task: RecoverTask) -> None:
        with self._world.call("restart_old_machines"):
            for host in self._hosts(names.ROLE_RETIRED):
                role = self._former_roles[host.id]
                host.role = role
                host.status = "Running"

    @activity.defn(no_thread_cancel_exception=True)
    def switch_endpoint(self, task: RecoverTask) -> None:
        with self._world.call("switch_endpoint"):
            instance_id = _built(task).instance_id
            in_service = {master.id for master in self._cluster.masters()} - {instance_id}
            self._must(not in_service, "nothing old is in service after the switch")
            host = self._cluster.hosts[instance_id]
            host.role = _built(task).role
            self._cluster.reborn(instance_id)
            self._cluster.set_backends((instance_id,))
            if self._world.restored is not None:
                self._cluster.restore_objects(*self._world.restored)

    @activity.defn(no_thread_cancel_exception=True)
    def switch_back(self, task: RecoverTask) -> None:
        with self._world.call("switch_back"):
            host = self._cluster.hosts[_built(task).instance_id]
            host.role = names.ROLE_COMING
            self._cluster.switch_back_to_old()
            former = [*self._hosts(names.ROLE_MASTER), *self._hosts(names.ROLE_RETIRED)]
            self._cluster.set_backends([item.id for item in former])

    @activity.defn(no_thread_cancel_exception=True)
    def retire_old_machines(self, task: RetireTask) -> None:
        with self._world.call("retire_old_machines"):
            wanted = self._cluster.master_set.replicas if self._cluster.master_set else 1
            self._must(self._cluster.voting() == wanted, "all masters vote before the old ones are deleted")
            for instance_id in task.instance_ids:
                self._cluster.hosts.pop(instance_id, None)
                self._world.machines.pop(instance_id, None)

    @activity.defn(no_thread_cancel_exception=True)
    def write_sizes(self, task: SizesTask) -> tuple[str, ...]:
        with self._world.call("write_sizes"):
            cluster = self._cluster
            kept = self._world.kept_objects.get(task.cluster.name)
            pools = [
                {"metadata": {"name": pool.name}, "spec": {"infra": {"desiredCapacity": pool.desired}}}
                for pool in cluster.pools.values()
            ]
            workers = Counter(host.node_pool for host in self._hosts(names.ROLE_WORKER))
            masters = {"spec": {"replicas": cluster.master_set.replicas}} if cluster.master_set else None
            changes = plan_sizes(masters, pools, kept, workers, task.masters, in_place=task.in_place)
            if changes.replicas is not None:
                cluster.scale(changes.replicas)
            for name, spec in changes.changed:
                cluster.apply_pool(name, spec["infra"]["desiredCapacity"])
            for pool in changes.created:
                cluster.apply_pool(pool.name, pool.desired)
            for name in changes.deleted:
                del cluster.pools[name]
            return changes.notes

    # --- workers and pools ------------------------------------------------------------------------

    @activity.defn(no_thread_cancel_exception=True)
    def bind_addons(self, task: RecoverTask) -> tuple[str, ...]:
        with self._world.call("bind_addons"):
            return ()

    @activity.defn(no_thread_cancel_exception=True)
    def check_addons(self, task: AddonsTask) -> AddonHealth:
        with self._world.look("check_addons"):
            looks = self._world.addon_looks
            return looks.pop(0) if looks else self._world.addon_health

    @activity.defn(no_thread_cancel_exception=True)
    def bind_pools(self, task: RecoverTask) -> tuple[str, ...]:
        with self._world.call("bind_pools"):
            return ()

    @activity.defn(no_thread_cancel_exception=True)
    def restart_worker_services(self, task: RecoverTask) -> tuple[str, ...]:
        with self._world.call("restart_worker_services"):
            return ()

    @activity.defn(no_thread_cancel_exception=True)
    def await_workers(self, task: RecoverTask) -> str:
        with self._world.call("await_workers"):
            return ""

    def _hosts(self, role: str) -> list[Host]:
        return [host for host in self._cluster.hosts.values() if host.role == role]

    def _record(self, cluster: ClusterKey) -> ClusterRecord:
        return self._world.index[cluster.name]

    def _must(self, kept: bool, rule: str) -> None:
        if not kept:
            self._cluster.broken_rules.append(rule)


def _staged(task: RecoverTask) -> str:
    return f"{task.cluster.name}/{task.attempt_id}"


def _built(task: RecoverTask) -> MachineRecord:
    """The new first master."""
    assert task.machine is not None
    return task.machine
