"""What each kind of step does to a simulated cluster, as strict and as powerless as the real one.

A step that needs a source which does not answer fails, and one that looks a machine up believes the answer.
"""

from collections.abc import Callable, Mapping
from datetime import datetime
from functools import partial

from tests.world.cluster import SimulatedCluster
from tests.world.credentials import Interruption
from tests.world.machines import Host, Member
from wdrip import names
from wdrip.errors import PermanentError
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.base.version import minor
from wdrip.models.change.transitions import record_for_action
from wdrip.models.change_state.change import StageKind
from wdrip.models.cluster.digests import master_digest, tag_with_new_disk, untagged_specs, worker_tag
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.attempt import Attempt, Outcome, pool_group
from wdrip.models.reconcile.cause import Cause
from wdrip.models.reconcile.decision import Act, Launch
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.etcd.quorum import quorum

Failures = dict[tuple[str, str], str]
"""Subject and group of each attempt to why it failed; empty when it did not."""


class _Failure(str):
    """The text of an error, with the error, whose type the attempt's cause needs."""

    error: Exception

    @classmethod
    def of(cls, error: Exception) -> str:
        failure = cls(error)
        failure.error = error
        return failure


def attempts_of(act: Act, failures: Failures, started: datetime, finished: datetime) -> tuple[Attempt, ...]:
    """Return the attempts that record a step that ended."""
    target = act.target
    replacements = dict(zip(target.instance_ids, target.heirs, strict=False))
    is_rollout_removal = act.step is StepKind.SHRINK_POOL and target.rollout
    return tuple(
        Attempt(
            subject=subject,
            group=group,
            step=act.step,
            started=started,
            finished=finished,
            outcome=Outcome.FAILED if failure else Outcome.DONE,
            detail=failure,
            cause=Cause.from_error(getattr(failure, "error", failure)) if failure else Cause(),
            rollout=any(launch.rollout for launch in target.launches),
            vacated=is_rollout_removal and not failure and not replacements.get(subject),
        )
        for (subject, group), failure in failures.items()
    )


def _install(host: Host, record: ClusterRecord, spec: str) -> None:
    package = (record.worker_software if host.node_pool else None) or record.software
    host.spec, host.minor = spec, minor(package.versions.kubernetes)[1] if package else 0


class Impossible(PermanentError):
    """A step that a planner would not choose if it saw the cluster's true state."""


class Effects:
    """Runs steps. `impossible` lists those that should not have been chosen."""

    def __init__(
        self,
        cluster: SimulatedCluster,
        confirm_removals: Callable[[Act], tuple[str, ...]] = lambda act: act.target.instance_ids,
        kept: Callable[[], StoredObjects | None] = lambda: None,
        record: Callable[[], ClusterRecord | None] = lambda: None,
    ) -> None:
        self.impossible: list[str] = []
        self._cluster = cluster
        self._still_to_go = confirm_removals
        self._kept = kept
        self._record = record

    def of(self, act: Act, token: str) -> Failures:
        """Carry the step out. token: the same when it is repeated, so that it launches no machine twice."""
        quorate = self._cluster.is_quorate()
        failures = self._run_step(act, token)
        if self._cluster.bundle.serial:
            self._cluster.check_trust()
        # The plan of a rotation announces the outage of an only master.
        is_announced = act.step is StepKind.UPDATE_CREDENTIALS and self._cluster.voting() == 1
        is_kept = not quorate or is_announced or self._cluster.is_quorate()
        self._cluster._rule(is_kept, "etcd keeps its quorum")
        return failures

    def _run_step(self, act: Act, token: str) -> Failures:
        match act.step:
            case StepKind.LAUNCH_MASTER:
                return self._launch(act, token)
            case StepKind.GROW_POOLS:
                return self._grow(act, token)
            case StepKind.SHRINK_POOL:
                return self._on_each(act, lambda instance: self._shrink(act, instance))
            case StepKind.JOIN_CONTROL_PLANE:
                return self._on_each(act, self._join_control_plane)
            case StepKind.RESTART_CONTROLLERS:
                return self._on_each(act, self._restart_controllers)
            case StepKind.REPAIR_JOINS:
                return self._on_each(act, self._repair_joins)
            case StepKind.TAG_MACHINES:
                return self._on_each(act, self._tag)
            case StepKind.UPDATE_CREDENTIALS:
                self._advance_bundle()
                return self._on_each(act, self._update_credentials)
            case _:
                return {(act.target.subject, act.group): self._tried(lambda: self._plain[act.step](act))}

    def _on_each(self, act: Act, work: Callable[[str], None]) -> Failures:
        return {(item, act.group): self._tried(partial(work, item)) for item in act.target.instance_ids}

    def _tried(self, work: Callable[[], None]) -> str:
        """Why it failed; empty when it did not."""
        try:
            work()
        except PermanentError as error:
            if isinstance(error, Impossible):
                self.impossible.append(str(error))
            return _Failure.of(error)
        return ""

    @property
    def _plain(self) -> Mapping[StepKind, Callable[[Act], None]]:
        return {
            StepKind.JOIN_ETCD: self._join_etcd,
            StepKind.PROMOTE_MEMBER: self._promote,
            StepKind.CHECK_MASTER: self._check_master,
            StepKind.SET_BACKENDS: lambda act: self._cluster.set_backends(act.target.instance_ids),
            StepKind.MOVE_LEADER: self._move_leader,
            StepKind.DEFRAGMENT: self._require_answer,
            StepKind.REMOVE_MEMBER: self._remove_member,
            StepKind.BACK_UP: lambda _act: self._back_up(),
            StepKind.DRAIN: lambda act: self._cordon(act, unschedulable=True),
            StepKind.UNCORDON: lambda act: self._cordon(act, unschedulable=False),
            StepKind.START_MACHINE: self._start,
            StepKind.RESTART_SERVICES: self._restart_services,
            StepKind.RENEW_CERTIFICATES: self._require_answer,
            StepKind.REBOOT: self._reboot,
            StepKind.REPLACE_SYSTEM_DISK: self._replace_disk,
            StepKind.JOIN_WORKER: lambda act: self._register(self._answering(act.target.instance_id)),
            StepKind.DELETE_MACHINE: lambda act: self._delete(act.target.instance_id),
            StepKind.DELETE_NODE: self._delete_node,
            StepKind.SET_DESIRED: self._set_desired,
            StepKind.RELEASE_POOL: self._release_pool,
            StepKind.RESTORE_DEFINITIONS: lambda _act: self._restore_definitions(),
            StepKind.RUN_STAGE: self._run_stage,
        }

    # --- machines ---------------------------------------------------------------------------------

    def _find(self, instance_id: str) -> Host | None:
        """The machine as a look-up by id gives it."""
        found = self._cluster._looked_up([instance_id])
        if found.failed:
            raise PermanentError(found.failed[instance_id])
        return self._cluster.hosts.get(instance_id) if found.found else None

    def _found(self, instance_id: str) -> Host:
        host = self._find(instance_id)
        if host is None:
            raise Impossible(f"machine {instance_id} is gone")
        return host

    def _answering(self, instance_id: str) -> Host:
        host = self._found(instance_id)
        if not self._cluster.answers(host):
            raise PermanentError(f"the Cloud Assistant of {instance_id} does not answer")
        return host

    def _require_answer(self, act: Act) -> None:
        self._answering(act.target.instance_id)

    def _launch(self, act: Act, token: str) -> Failures:
        def launch(number: int, zone: str) -> None:
            self._require_stock()
            host = self._cluster.add_host(f"{token}/{number}", zone, names.ROLE_MASTER)
            host.awaits_join = host.node_name not in self._cluster.nodes
            if record := self._record():
                _install(host, record, master_digest(record))

        return {
            (each.zone_id, act.group): self._tried(partial(launch, number, each.zone_id))
            for number, each in enumerate(act.target.launches)
        }

    def _tag(self, instance_id: str) -> None:
        self._cluster.tag([instance_id])
        if host := self._cluster.hosts.get(instance_id):
            host.has_spec_tag = True

    def _require_stock(self) -> None:
        if not self._cluster.in_stock:
            raise PermanentError("OperationDenied.NoStock: the type is sold out")

    def _start(self, act: Act) -> None:
        self._require_stock()
        host = self._found(act.target.instance_id)
        host.status = "Running"
        self._start_kubelet(host)

    def _restart_services(self, act: Act) -> None:
        host = self._answering(act.target.instance_id)
        host.cure(act.step)
        self._start_kubelet(host)

    def _reboot(self, act: Act) -> None:
        host = self._found(act.target.instance_id)
        host.cure(act.step)
        self._start_kubelet(host)

    def _start_kubelet(self, host: Host) -> None:
        if host.kubelet_works and not host.awaits_join and host.node_name not in self._cluster.nodes:
            self._cluster.add_node(host.id)

    def _restart_controllers(self, instance_id: str) -> None:
        self._answering(instance_id).controllers = True

    def _repair_joins(self, instance_id: str) -> None:
        self._answering(instance_id)
        self._require_api()
        self._cluster.join_problem = ""

    def _replace_disk(self, act: Act) -> None:
        host = self._found(act.target.instance_id)
        host.cure(act.step)
        host.blank, host.controllers, host.status = True, True, "Running"
        self._deliver_secrets(host)
        if record := self._record():
            _install(host, record, tag_with_new_disk(record, host.spec, master=not host.node_pool))
        member = self._cluster.member_of(host)
        if member is not None:
            member.data = False

    def _delete(self, instance_id: str) -> None:
        host = self._find(instance_id)
        if host is None:
            return
        if instance_id in self._cluster.untagged:
            raise PermanentError(f"machine {instance_id} has lost its tags and is not deleted")
        self._cluster.delete_host(instance_id)

    # --- credentials ------------------------------------------------------------------------------

    def _advance_bundle(self) -> None:
        record, cluster = self._record(), self._cluster
        if record and record.rotation and cluster.bundle.serial < record.rotation.trust.serial:
            cluster.bundle = record.rotation.trust

    def _deliver_secrets(self, host: Host) -> None:
        if self._cluster.bundle.serial:
            host.trust, host.half_updated = self._cluster.bundle, False
            self._cluster.check_trust()

    def _update_credentials(self, instance_id: str) -> None:
        cluster, host = self._cluster, self._find(instance_id)
        if host is None:
            raise PermanentError(f"machine {instance_id} is gone")
        serial, node = str(cluster.bundle.serial), cluster.nodes.get(host.node_name)
        is_worker = host.role == names.ROLE_WORKER
        if is_worker:
            self._require_api()
            if node is not None and node.credentials == serial:
                return
        self._answering(instance_id)
        if is_worker and node is not None and cluster.is_ready(host):
            node.credentials = names.CREDENTIALS_UPDATING
        self._install_credentials(host)
        self._require_api()
        if node := cluster.nodes.get(host.node_name):
            node.credentials = serial

    def _install_credentials(self, host: Host) -> None:
        """update-credentials.sh."""
        cluster = self._cluster
        if host.blank:
            raise PermanentError("this machine has not joined the cluster")
        if host.role == names.ROLE_MASTER:
            if host.trust == cluster.bundle and not host.half_updated:
                return
            self._require_quorum_without(host)
        interruption = cluster.interruptions.pop(0) if cluster.interruptions else None
        if interruption is Interruption.HALFWAY:
            host.half_updated = True
        elif interruption is not Interruption.BEFORE:
            self._deliver_secrets(host)
        if interruption:
            raise PermanentError(f"the update failed {interruption}")
        if not host.kubelet_works or not cluster.is_quorate():
            raise PermanentError("the kubelet does not report with its new certificate")
        cluster.add_node(host.id)

    def _require_quorum_without(self, host: Host) -> None:
        cluster, own = self._cluster, self._cluster.member_of(host)
        if own is None or not host.etcd_works:
            if not host.half_updated:
                raise PermanentError("etcd does not list its members, so nothing was changed")
            return
        others = [voter for voter in cluster.voters() if voter is not own]
        if others and (host.cut_off or sum(map(cluster.is_well, others)) < quorum(len(others) + 1)):
            raise Impossible("etcd would lose its quorum, so nothing was changed")

    # --- etcd -------------------------------------------------------------------------------------

    def _require_etcd(self) -> None:
        """A healthy voter takes commands, and the change has a quorum."""
        cluster = self._cluster
        if not cluster.is_quorate():
            raise Impossible("etcd has no quorum")
        able = [
            master
            for master in cluster.masters()
            if cluster.answers(master) and (member := cluster.member_of(master)) and cluster.is_well(member)
        ]
        if not able:
            raise PermanentError("etcd has no healthy voter to run the command on")

    def _join_etcd(self, act: Act) -> None:
        host = self._answering(act.target.instance_id)
        self._require_etcd()
        member = self._cluster.member_of(host)
        if member is None:
            if any(member.learner for member in self._cluster.members.values()):
                raise Impossible("etcdserver: too many learner members in cluster")
            member = self._cluster.announce(host)
        if host.minor < min((master.minor for master in self._cluster.voting_masters()), default=0):
            raise PermanentError("etcd did not start: the cluster cannot be downgraded")
        self._deliver_secrets(host)
        if not host.works or host.cut_off:
            raise PermanentError("etcd did not start in time")
        member.name, member.data = host.node_name, True

    def _promote(self, act: Act) -> None:
        self._require_etcd()
        learner = self._member(act)
        # promote-etcd-member.sh asks the learner first, because it may have failed since the decision.
        if learner is not None and not self._cluster.is_well(learner):
            raise Impossible("the learner does not answer")
        refusal = self._cluster.promote(act.target.instance_id)
        if refusal:
            raise Impossible(refusal)

    def _move_leader(self, act: Act) -> None:
        self._require_etcd()
        self._cluster.lead(act.target.to_member_id)

    def _remove_member(self, act: Act) -> None:
        self._require_etcd()
        member = self._member(act)
        if member is None:
            return
        votes = self._cluster.voters()
        others = sum(self._cluster.is_well(vote) for vote in votes if vote is not member)
        # etcd's own protection (--strict-reconfig-check); a dead member may always go.
        if not member.learner and self._cluster.is_well(member) and others < quorum(len(votes) - 1):
            raise Impossible("etcdserver: unhealthy cluster")
        self._cluster.remove_member(member.id)

    def _member(self, act: Act) -> Member | None:
        if act.target.member_id:
            return self._cluster.members.get(act.target.member_id)
        host = self._cluster.hosts.get(act.target.instance_id)
        return self._cluster.member_of(host) if host else None

    def _back_up(self) -> None:
        self._require_etcd()
        self._cluster.back_up()

    # --- the API server ---------------------------------------------------------------------------

    def _require_api(self) -> None:
        if not self._cluster.serves():
            raise PermanentError("the API server does not answer")

    def _register(self, host: Host) -> None:
        """`kubeadm join`, up to a Node."""
        self._require_api()
        if self._cluster.join_problem:
            raise PermanentError("kubeadm join failed: unable to fetch the kubeadm-config ConfigMap")
        if not any(master.controllers for master in self._cluster.masters() if master is not host):
            raise PermanentError("kubeadm join failed: nobody approved the kubelet's certificate in time")
        if host.role == names.ROLE_WORKER and (host.blank or host.node_name not in self._cluster.nodes):
            self._deliver_secrets(host)
        host.blank = False
        self._cluster.add_node(host.id)
        if not host.kubelet_works:
            raise PermanentError(f"node {host.node_name} is not Ready")
        self._cluster.nodes[host.node_name].ready = True

    def _join_control_plane(self, instance_id: str) -> None:
        host, record = self._answering(instance_id), self._record()
        made_from = host.spec or (untagged_specs(record).masters if record else "")
        if not made_from.startswith(self._cluster.joinable):
            raise PermanentError("kubeadm join failed: kubeadm-config is that of other software")
        self._deliver_secrets(host)
        self._require_good_spec(host, StepKind.JOIN_CONTROL_PLANE)
        self._register(host)

    def _check_master(self, act: Act) -> None:
        self._require_good_spec(self._answering(act.target.instance_id), act.step)

    def _require_good_spec(self, host: Host, step: StepKind) -> None:
        if self._cluster.bad_specs.get(host.spec) is step:
            raise PermanentError("a component exits: unknown flag")

    def _run_stage(self, act: Act) -> None:
        self._require_api()
        if (record := self._record()) and record.stage_kind and record.stage_kind.changes_proxy:
            for name, node in self._cluster.nodes.items():
                if act.target.node_name in (name, ""):
                    node.proxy_turn = record.change.position if act.target.node_name else ""
        if (record := self._record()) and record.stage_kind is StageKind.WRITE_CONFIG:
            self._cluster.joinable = master_digest(record_for_action(record)).partition("-")[0]
        if (record := self._record()) and record.stage_kind is StageKind.PUBLISH_CREDENTIALS:
            self._advance_bundle()
            self._cluster.published = self._cluster.bundle

    def _cordon(self, act: Act, *, unschedulable: bool) -> None:
        self._require_api()
        self._cluster.cordon(act.target.node_name, unschedulable)

    def _delete_node(self, act: Act) -> None:
        if self._find(act.target.instance_id) is not None:
            raise Impossible(f"machine {act.target.instance_id} exists; its Node stays")
        self._require_api()
        self._cluster.delete_node(act.target.node_name)

    def _release_pool(self, act: Act) -> None:
        pool = act.target.node_pool
        if any(item.node_pool == pool for item in self._cluster._listed()):
            raise PermanentError(f"machines of {pool} still exist")
        self._require_api()
        self._cluster.pools.pop(pool, None)

    def _restore_definitions(self) -> None:
        self._require_api()
        kept = self._kept()
        if kept is not None:
            self._cluster.restore_definitions(kept)

    # --- pools ------------------------------------------------------------------------------------

    def _set_desired(self, act: Act) -> None:
        self._require_api()
        self._cluster.apply_pool(act.target.node_pool, act.target.desired or 0)

    def _grow(self, act: Act, token: str) -> Failures:
        self._require_api()
        failures: Failures = {}
        for number, launch in enumerate(act.target.launches):
            pool = self._cluster.pools.get(launch.node_pool)
            if pool is not None and not pool.deleting:
                subject, failure = self._grow_by_one(launch, f"{token}/{number}")
                failures[subject, pool_group(launch.node_pool)] = failure
        return failures

    def _grow_by_one(self, launch: Launch, token: str) -> tuple[str, str]:
        """The attempt's subject, and why it failed."""
        subject = launch.instance_id
        if not subject:
            if not self._cluster.in_stock:
                return launch.zone_id, "OperationDenied.NoStock: the type is sold out"
            zone, pool = launch.zone_id, launch.node_pool
            host = self._cluster.add_host(token, zone, names.ROLE_WORKER, pool)
            host.awaits_join = host.node_name not in self._cluster.nodes
            if record := self._record():
                _install(host, record, worker_tag(record, self._cluster.pools[pool].spec))
            subject = host.id
        return subject, self._tried(lambda: self._join_pool(self._answering(subject), launch))

    def _join_pool(self, host: Host, launch: Launch) -> None:
        self._register(host)
        if launch.rollout and self._cluster.bad_specs.keys() & host.spec.split("."):
            raise PermanentError("a pod on this machine reaches no Service")

    def _shrink(self, act: Act, instance_id: str) -> None:
        self._require_api()
        host = self._find(instance_id)
        if host is None:
            return
        if instance_id in self._cluster.untagged:
            raise PermanentError("it has lost its tags, so it was not deleted")
        if instance_id in self._still_to_go(act):
            self._delete(instance_id)
            self._cluster.delete_node(host.node_name)
