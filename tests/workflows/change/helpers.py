"""A cluster that can be upgraded, the requests that change it, and what a test can wait for."""

from tests.workflows.recovery.helpers import prepare, start
from tests.world.change_activities import OLD
from tests.world.examples import CONFIG, with_version
from tests.world.stage import Stage
from wdrip.models.change.plan import ChangePlan, ChangeRequest
from wdrip.models.change_state.change import Change
from wdrip.models.change_state.template import Template
from wdrip.models.cluster.digests import DesiredSpecs
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.cluster.requests import Accepted
from wdrip.models.config.cluster import ClusterConfig
from workflows.cluster.workflow import Cluster

ARGUMENT = "  apiServer: {extraArgs: {event-ttl: 2h}}\n"


def config_of(stage: Stage, kubernetes: str = "", more: str = "") -> ClusterConfig:
    """Return the cluster's file. kubernetes, more: further lines of that section, and of the file."""
    text = CONFIG.format(name=stage.name, region="cn-hangzhou")
    return ClusterConfig.from_yaml(with_version(text, OLD.versions.kubernetes, kubernetes) + more)


async def running(stage: Stage, masters: int = 1, workers: int = 0) -> None:
    """Start the workflow of a cluster that runs `OLD`, and wait until it is idle."""
    config = config_of(stage)
    state = prepare(stage, masters, workers, config)
    stage.world.index[stage.name] = record_of(stage).with_template(Template(config=config, software=OLD))
    state.record = record_of(stage)
    await start(stage, state)
    await stage.until_idle()


def record_of(stage: Stage) -> ClusterRecord:
    return stage.world.index[stage.name]


def request_for(stage: Stage, **fields: object) -> ChangeRequest:
    return ChangeRequest(requested_by="a test", **dict(record_of(stage).ref()), **fields)


async def plan(stage: Stage, **fields: object) -> ChangePlan:
    return await stage.handle.execute_update(Cluster.plan_change, request_for(stage, **fields))


async def apply(stage: Stage, **fields: object) -> Accepted:
    return await stage.handle.execute_update(Cluster.apply, request_for(stage, **fields))


async def until_ended(stage: Stage) -> Change:
    """Return the change once the index shows that it is done or has stopped."""
    await stage.until_seen("the end of the change", lambda: not record_of(stage).change.is_active)
    assert not stage.world.cluster.broken_rules
    return record_of(stage).change


def outdated_masters(stage: Stage) -> list[str]:
    specs = DesiredSpecs.of(record_of(stage))
    return [host.id for host in stage.world.cluster.masters() if specs.is_master_outdated(host.spec)]
