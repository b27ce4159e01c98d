"""Plans maintenance in the simulated cloud."""

from tests.world.planes import config
from tests.world.planned import RECORD
from wdrip.planning.facts.symptoms import refresh_memory
from wdrip.planning.reconcile.decide import decide


def plan(cluster, settings=None):
    observed = cluster.observed(RECORD, cluster.memory)
    cluster.memory = refresh_memory(cluster.memory, observed.observation)
    return decide(observed, cluster.memory, settings or config())
