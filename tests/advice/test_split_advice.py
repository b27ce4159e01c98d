"""Releasing one side of a split etcd ends the wait, and wdrip heals without harming the other side."""

from datetime import timedelta

import pytest

from activities.machine import etcd_members
from tests.advice.kubectl import list_data
from tests.world.adversarial.neighbours.pods import Storage, Workload
from tests.world.adversarial.workloads.history import WorkloadStage
from wdrip.models.reconcile.members import Health

MINUTE = timedelta(minutes=1)


def split(stage, patch, keep_lone):
    """Let the oldest master form its own etcd cluster. Return the ids of the kept and the other masters.

    The simulation has one etcd, which plays the kept side. The other side exists only in its reports.
    """
    cluster = stage.cluster
    lone, *rest = cluster.masters()
    kept, discarded = ([lone], rest) if keep_lone else (rest, [lone])
    members = cluster.seen_members()
    if keep_lone:
        cluster.members = {key: one for key, one in cluster.members.items() if one.name == lone.node_name}
    else:
        lone.cut_off = True
    for host in discarded:
        stage.judge.count_loss(host)

    def report(host):
        if host not in discarded:
            return cluster.seen_members()
        running = {one.node_name for one in discarded if one.id in cluster.hosts}
        return [
            one if one.name in running else one.model_copy(update={"health": Health.UNHEALTHY})
            for one in members
            if keep_lone or one.name in running
        ]

    def query(answers, machine):
        if (host := cluster.hosts.get(machine.instance_id)) is None or not cluster.answers(host):
            return None
        answers._responding.append(host.id)
        return report(host)

    # The simulation skips the code that chooses which masters to ask, and that compares their reports.
    patch.setattr("activities.observation.cluster.query_masters", etcd_members.query_masters)
    patch.setattr(etcd_members._MasterAnswers, "_query", query)
    patch.setattr(etcd_members, "_mark_lost_data", lambda _ecs, members, _masters: members)
    return {host.id for host in kept}, {host.id for host in discarded}


@pytest.mark.parametrize("masters", [3, 5])
@pytest.mark.parametrize("keep_lone", [False, True], ids=["the majority stays", "the lone master stays"])
def test_the_released_side_of_a_split_is_replaced_and_the_other_side_is_kept(masters, keep_lone):
    workloads = (Workload("metrics", "", masters, storage=Storage.LOCAL),)
    with WorkloadStage(masters, 1, workloads=workloads) as stage, pytest.MonkeyPatch.context() as patch:
        cluster, loop = stage.cluster, stage.loop
        loop.turn()
        hosts, data = set(cluster.hosts), list_data(stage)
        kept, discarded = split(stage, patch, keep_lone)
        kept_members = {cluster.member_of(cluster.hosts[master]).id for master in kept}
        stage.run(120 * MINUTE)
        assert "delete, in ECS, the side whose data you can discard" in loop.decision.message
        assert set(cluster.hosts) == hosts
        # The message names one master of each side.
        named = set(loop.decision.message.split())
        assert (len(named & kept), len(named & discarded)) == (1, 1)

        for master in discarded:
            del cluster.hosts[master]

        stage.run(120 * MINUTE, until=lambda: not stage.unfinished())
        stage.run(30 * MINUTE)
        assert not stage.unfinished(), "\n".join([*stage.judge.log, repr(loop.decision)])
        assert len(stage.sound()) == len(cluster.voters()) == masters
        assert not loop.memory.split, "old backups are deleted again"
        assert not loop.stalls.alerts.open
        assert set(cluster.hosts) >= hosts - discarded
        assert cluster.members.keys() >= kept_members
        assert len(data) == masters
        assert list_data(stage) >= {(machine, claim) for machine, claim in data if machine in kept}
