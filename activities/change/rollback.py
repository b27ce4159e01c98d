"""Reads what the plan of a way back depends on."""

from activities.change.preflight.run import check_way_back
from activities.machine.etcd_members import read_members
from activities.machine.lookup import machines_in_service
from activities.store.packages import read_package_index
from activities.support import clock
from activities.support.clients import Clients
from wdrip.errors import InvalidInput
from wdrip.models.apply.plan import ChangePlan, ChangeRequest
from wdrip.models.cluster.record import ClusterRecord
from wdrip.planning.change.plan import with_findings
from wdrip.planning.change.rollback import plan_back, plan_finalize, require_way_back
from wdrip.planning.etcd.quorum import has_quorum
from wdrip.store.backups import BackupStore


def plan_way_back(clients: Clients, record: ClusterRecord, request: ChangeRequest) -> ChangePlan:
    """Plan a request with `back` or `finalize`. Raises InvalidInput if it cannot be carried out."""
    ecs, bucket = clients.ecs(record.provider), clients.bucket(record.provider)
    if request.finalize:
        return plan_finalize(record, machines_in_service(ecs, record))
    package = require_way_back(record).old.software
    # A machine gets the latest upload of that name if the package itself is gone.
    uploads = [entry for entry in read_package_index(bucket).packages if entry.name == package.name]
    if not any(bucket.head(entry.key) for entry in (package, *uploads) if entry.versions == package.versions):
        raise InvalidInput(
            "--back",
            f"oss://{bucket.name}/{package.key} was deleted",
            f"upload it again: wdrip build --kubernetes {package.versions.kubernetes} --upload",
        )
    machines = machines_in_service(ecs, record)
    members = read_members(ecs, machines)
    if members is None or not has_quorum(members):
        problem = f"etcd of {record.name} shows no quorum, so no machine can be replaced"
        raise InvalidInput("--back", problem, f"see `wdrip status {record.name}` and `wdrip recover`")
    plan = plan_back(record, machines, members, BackupStore(bucket, record.name).index(), clock.now())
    return with_findings(plan, check_way_back(clients, record, plan), request.ignored_checks)
