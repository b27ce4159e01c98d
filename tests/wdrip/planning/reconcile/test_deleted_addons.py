"""An add-on that a user has deleted is reported, and nothing else changes."""

from tests.world.planes import config
from tests.world.planned import PlannedCluster
from wdrip.models.observation.cluster import ClusterObservation
from wdrip.models.reconcile.decision import Settled
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.symptoms import refresh_memory
from wdrip.planning.masters.status import masters_status

PROXY, DNS = "DaemonSet kube-proxy", "Deployment coredns"


def seen(*addons: str) -> ClusterObservation:
    return PlannedCluster.of(1, target=1).look().model_copy(update={"addons": addons})


def test_missing_addon_counts_as_deleted_until_it_returns() -> None:
    memory = refresh_memory(Memory(), seen(PROXY, DNS))
    assert memory.deleted_addons == ()
    memory = refresh_memory(memory, seen(PROXY))
    assert memory.deleted_addons == (DNS,)
    unread = seen().model_copy(update={"addons": None})
    assert refresh_memory(memory, unread).deleted_addons == (DNS,)
    assert refresh_memory(memory, seen(PROXY, DNS)).deleted_addons == ()


def test_only_kube_proxy_is_expected_at_the_first_observation() -> None:
    assert refresh_memory(Memory(), seen()).deleted_addons == (PROXY,)


def test_master_set_reports_the_addon_and_stays_ready() -> None:
    observation = seen(DNS)
    plane = ControlPlane(observation, refresh_memory(Memory(), observation), config())
    status = masters_status(plane, Settled())
    (condition,) = [condition for condition in status.conditions if condition.type == "AddOnsPresent"]
    assert (condition.status, condition.reason) == ("False", "Deleted")
    assert PROXY in condition.message
    assert status.phase == "Ready"
