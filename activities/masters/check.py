"""The check of a new master, before it gets requests and an outdated one leaves."""

from functools import partial
from time import monotonic

from activities.machine.etcd_members import query_masters
from activities.machine.lookup import machines_in_service
from activities.machine.run_command import run_operation
from activities.support.parallel import run_both
from activities.support.waiting import Pending, wait_for
from wdrip import names
from wdrip.clients.ecs import EcsClient
from wdrip.errors import PermanentError
from wdrip.models.cluster.digests import DesiredSpecs
from wdrip.models.cluster.record import ClusterRecord
from wdrip.nodes import change_operations, operations

PATIENCE_SECONDS = 90
"""How long a new master's kube-proxy and other components may take to start."""


def check_master(ecs: EcsClient, record: ClusterRecord, instance_id: str) -> str:
    """Wait until the master works. Raises PermanentError with what does not.

    What fails on an outdated master too is not the change's fault, and is only returned as a note.
    """
    machines, began = machines_in_service(ecs, record), monotonic()

    def find_disagreement() -> str:
        reports = query_masters(ecs, machines, at_once=True)
        return reports.split or reports.disagreement

    def probe() -> dict[str, str] | Pending:
        found, members = run_both(partial(_find_problems, ecs, record, instance_id), find_disagreement)
        found |= {"etcd": members} if members else {}
        if found and monotonic() - began < PATIENCE_SECONDS:
            return Pending(seen="; ".join(found.values()))
        return found

    problems = wait_for(f"the new master {instance_id} to work", probe, "see `wdrip diagnose`")
    if not problems:
        return ""
    specs = DesiredSpecs.of(record)
    running = (one for one in machines if one.role == names.ROLE_MASTER and one.status == "Running")
    old = next((master for master in running if specs.is_master_outdated(master.spec)), None)
    before = _find_problems(ecs, record, old.instance_id) if old else {}
    if new := [problem for checked, problem in problems.items() if checked not in before]:
        raise PermanentError("; ".join(new))
    return f"as on the outdated masters, {'; '.join(problems.values())}"


def _find_problems(ecs: EcsClient, record: ClusterRecord, instance_id: str) -> dict[str, str]:
    run = partial(run_operation, ecs, instance_id)
    own, services = run_both(
        partial(run, change_operations.check_master()),
        partial(run, operations.try_services(record.config.network.domain)),
    )
    problems, result = (
        change_operations.parse_master_problems(own),
        operations.parse_services_result(services),
    )
    return problems if result == "ok" or result.startswith("none") else {**problems, "services": result}
