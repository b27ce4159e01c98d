"""Masters in sandboxes that wdrip's own activities back up to the local cloud's OSS, and recover."""

import dataclasses
import subprocess
import time
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime, timedelta
from functools import partial
from unittest.mock import patch
from uuid import uuid4

from pydantic import SecretStr
from temporalio.testing import ActivityEnvironment

from activities.backup.backups import Backups
from activities.backup.replay import publish_changes
from activities.backup.timeline import read_timeline
from activities.recovery.last_recovery import remember_recovery
from activities.recovery.offers import RecoveryOffers
from activities.runtime.stage_activity import StageCall
from activities.tasks import BackupTask, OfferTask
from tests.activities.scripted import ScriptedCloud, ScriptedMachines
from tests.localcloud.running import running_cloud, wait_until
from tests.recording.master import Master
from tests.recording.truth import Writer
from tests.wdrip.backup_entries import NO_TIERS
from tests.world.examples import example_config
from wdrip import names
from wdrip.clients.ecs_assistant import CommandResult
from wdrip.clients.oss import Bucket
from wdrip.models.cluster.record import ClusterRecord, MachineRecord, Phase, Versions
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.models.config.config_file import Endpoints
from wdrip.models.recovery.plan import RecoverRequest
from wdrip.nodes import backup_operations, etcd_operations, operations, recorder_operations
from wdrip.nodes.replay import replay_changes
from wdrip.security.encryption import encrypt_object, load_key
from wdrip.store.timeline import TimelineStore

UPLOAD_SECONDS, HEARTBEAT_SECONDS = 0.8, 2
POLICY = BackupPolicy(continuous=True, keep=2, tiers=NO_TIERS)


class _Machines(ScriptedMachines):
    """An ECS whose commands run in the masters' sandboxes."""

    sandboxes: dict

    def command_result(self, invocation_id, instance_id):
        _, _, content = self.commands[int(invocation_id.removeprefix("t-")) - 1]
        result = self.sandboxes[instance_id].run(content)
        status = "Failed" if result.code else "Success"
        return CommandResult(instance_id, status, result.code, result.output, 0, "", "")


class _CachingBucket(Bucket):
    """Downloads each delta once, because the checks read all of them many times."""

    def __init__(self, provider):
        super().__init__(provider)
        self._deltas = {}

    def get(self, key):
        if key not in self._deltas or self._deltas[key] is None:
            content = super().get(key)
            if not key.endswith(".delta"):
                return content
            self._deltas[key] = content
        return self._deltas[key]


class _Cloud(ScriptedCloud):
    def connect(self, access):
        self._provider = dataclasses.replace(
            super().provider("alibaba.test"),
            access_key_id=access.access_key_id,
            access_key_secret=SecretStr(access.access_key_secret),
            endpoints=Endpoints(oss=access.oss, oss_internal=access.oss),
        )
        self.oss, self.machines = _CachingBucket(self._provider), _Machines()
        self.machines.sandboxes = {}
        self.oss.ensure()

    def provider(self, key):
        return self._provider


class Cluster:
    def __init__(self, folder, programs, bundle, access):
        self._make_master = partial(Master, folder, programs, bundle)
        self.password = bundle.backup_key
        self.cloud = _Cloud(folder)
        self.cloud.connect(access)
        self.bucket = self.cloud.oss
        self.masters, self.all_masters = [], []
        self.snapshot_branches = {}
        """The branch that each backup was taken from, by date."""
        self.worker_clock_error = 0
        version = subprocess.check_output([programs / "etcd", "--version"], text=True).split()[2]
        versions, now = Versions(kubernetes="v1.20.2", etcd=f"v{version}", runtime="none"), datetime.now(UTC)
        self.record = ClusterRecord(
            name="c1",
            uid=uuid4().hex,
            provider="alibaba.test",
            region="cn-hangzhou",
            phase=Phase.RUNNING,
            config=example_config("c1").model_copy(update={"backup": POLICY}),
            asked=versions,
            actual=versions,
            package="kubernetes-v1.20.2-linux-amd64",
            created=now,
            updated=now,
        )
        key = names.secrets_key("c1")
        self.bucket.put(key, encrypt_object(bundle.to_bytes(), load_key(self.bucket.provider), key))
        self.writer = None

    def start(self, seed, size):
        first = self._launch()
        first.perform(operations.start_first_etcd(first.name, first.ip, "uid"))
        self._set_masters([first])
        self.writer = Writer(seed, lambda: self.masters)
        self.writer.write()
        self.grow(size)
        self.writer.start()

    def close(self):
        if self.writer:
            self.writer.stop()
        for master in self.all_masters:
            master.close()

    def now(self):
        """Return the time by the worker's clock."""
        return datetime.now(UTC) + timedelta(seconds=self.worker_clock_error)

    def open_timeline(self):
        return TimelineStore(self.bucket, "c1", self.record.uid, keys=lambda *_: [self.password])

    def find_holder(self):
        return next((master for master in self.masters if master.is_recording), self.masters[0])

    def grow(self, size=3):
        while len(self.masters) < size:
            member, new = self.masters[0], self._launch()
            added = self._insist(member, etcd_operations.add_etcd_learner(new.name, new.ip))
            member_id, urls = etcd_operations.parse_added_member(added), [names.etcd_client_url(member.ip)]
            new.perform(etcd_operations.start_joining_etcd(new.name, new.ip, "uid", member_id, urls))
            self._insist(member, etcd_operations.promote_etcd_member(member_id, 45))
            self._set_masters([*self.masters, new])
            new.perform(recorder_operations.install_recorder())

    def find_member_id(self, master):
        with self.writer.lock:
            members = self.writer.request("cluster/member/list", {})["members"]
        return next(f"{int(member['ID']):x}" for member in members if member.get("name") == master.name)

    def move_leader(self, master):
        self._insist(master, etcd_operations.move_etcd_leader(self.find_member_id(master)))

    def remove(self, master):
        member_id, others = self.find_member_id(master), [one for one in self.masters if one is not master]
        self._set_masters(others)
        self._insist(others[0], etcd_operations.remove_etcd_member(member_id))

    def keep_only(self, masters):
        self._set_masters(masters)

    def back_up(self, **options):
        task = BackupTask(cluster=self.record.key, reason="by hand", attempt_id=uuid4().hex, **options)
        entry = self._run(Backups(self.cloud).take_backup, task)
        self.snapshot_branches[entry.date] = self.writer.branch
        return entry

    def retain(self):
        self._run(Backups(self.cloud).retain_backups, self.record.key)

    def read_checked_timeline(self):
        """Return the timeline as the regular check of the backups sees it."""
        return self._run(read_timeline, self.cloud, self.record, self.open_timeline().index)

    def offer(self, at=None):
        request = RecoverRequest(at=at)
        task = OfferTask(
            cluster=self.record.key, request=request, wanted_masters=3, only_while_lost=at is None
        )
        return self._run(RecoveryOffers(self.cloud).offer_recovery, task)

    def restore(self, plan):
        """Replace all masters by one with the plan's state. Hold the writer's lock."""
        new, entry, token = self._launch(), plan.backup, uuid4().hex
        revision, url = (plan.point or entry).revision, self.bucket.presigned_get(entry.path, 600)
        new.perform(backup_operations.restore_etcd(entry, url, new.name, new.ip, token, revision))

        def replay():
            with publish_changes(self.bucket, entry, revision) as changes:
                new.perform(replay_changes(changes, new.ip))

        self._run(replay)
        self.writer.end_branch()
        self._set_masters([new])
        remember_recovery(self.bucket, StageCall(self.record, plan, token, None))
        self.writer.follow_recovery()

    def _launch(self):
        self.all_masters.append(self._make_master(f"i-{len(self.all_masters) + 1}"))
        return self.all_masters[-1]

    def _set_masters(self, masters):
        """Make these the cluster's machines, and delete the others."""
        lost = [master for master in self.masters if master not in masters]
        self.masters, ecs, records = masters, self.cloud.machines, []
        for master in lost:
            master.close()
        ecs.machines.clear()
        tags = {names.TAG_CLUSTER: "c1", names.TAG_CLUSTER_UID: self.record.uid}
        for master in masters:
            instance = ecs.add(master.instance_id, tags, names.ROLE_MASTER)
            ecs.machines[master.instance_id] = dataclasses.replace(instance, private_ip=master.ip)
            ecs.sandboxes[master.instance_id] = master
            facts = {"instance_id": master.instance_id, "private_ip": master.ip, "zone_id": instance.zone_id}
            records.append(MachineRecord(**facts, role=names.ROLE_MASTER))
        self.record = self.record.model_copy(update={"machines": records})
        self.bucket.put(names.cluster_key("c1"), self.record.model_dump_json(by_alias=True).encode())

    def _insist(self, master, operation):
        """Repeat a change of the members, which etcd rejects for some seconds after the previous one."""
        results = []

        def succeeds():
            time.sleep(0.5 if results else 0)
            results.append(master.launch(operation, 55))
            return results[-1].code == 0

        assert wait_until(succeeds, 120), results[-1].output
        return results[-1].output

    def _run(self, function, *arguments):
        environment, timeout = ActivityEnvironment(), timedelta(minutes=5)
        environment.info = dataclasses.replace(
            environment.info,
            scheduled_time=datetime.now(UTC),
            schedule_to_close_timeout=timeout,
            start_to_close_timeout=timeout,
        )
        return environment.run(function, *arguments)


@contextmanager
def recorded_cluster(folder, programs, bundle, seed=0, size=3, *, shortened=True):
    """Yield a cluster with a random writer. Its first backup starts the recorders."""
    installation = recorder_operations.install_recorder(
        *((UPLOAD_SECONDS, HEARTBEAT_SECONDS) if shortened else ())
    )
    with ExitStack() as stack:
        cloud = stack.enter_context(running_cloud(folder / "cloud"))
        cluster = Cluster(folder, programs, bundle, cloud.access)
        stack.enter_context(patch.object(recorder_operations, "install_recorder", lambda: installation))
        stack.enter_context(patch("activities.support.clock.now", cluster.now))
        stack.enter_context(patch("activities.backup.backups.list_shared_resources", lambda *_: None))
        stack.callback(cluster.close)
        try:
            cluster.start(seed, size)
            yield cluster
        except BaseException as error:
            for master in cluster.all_masters:
                error.add_note(f"--- the recorder of {master.instance_id}:\n{master.log}")
            raise
