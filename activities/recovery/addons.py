"""Adapts the restored kube-proxy and CoreDNS to the cluster that they were restored onto."""

from activities.api.admission import fail_on_refusal
from activities.api.session import cluster_api
from activities.machine.bootstrap import image_repository
from activities.recovery.offers import read_backup_record
from activities.runtime.stage_activity import StageCall, stage_activity
from activities.store.packages import read_package_index
from activities.support.clients import ActivityGroup
from wdrip.models.cluster.record import ClusterRecord
from wdrip.planning.create.addons import DNS, PROXY, replace_images


class RecoveryAddons(ActivityGroup):
    @stage_activity("bind_addons")
    def bind_addons(self, task: StageCall) -> tuple[str, ...]:
        """Replace images from the backup's package that this cluster's machines lack; return the changes.

        Everything else stays as users configured it.
        """
        source = read_backup_record(self._clients, task.record.provider, task.backup)
        packages = self._read_source_versions(task.record.provider, source)
        repositories = {image_repository(source.config), image_repository(task.record.config)}
        changed: list[str] = []
        with fail_on_refusal(), cluster_api(self._clients, task.record) as api:
            available = api.node_images(task.node.machine.node_name)
            for plural, name in (("daemonsets", PROXY), ("deployments", DNS)):
                found = api.system_object(plural, name)
                if found is None:
                    continue
                wanted = containers = found["spec"]["template"]["spec"]["containers"]
                for versions in packages:
                    wanted = replace_images(wanted, versions, repositories, available) or wanted
                if wanted != containers:
                    spec = {"template": {"spec": {"containers": wanted}}}
                    api.change_system_object(plural, found, {"spec": spec})
                    changed += [f"{name}: {container['image']}" for container in wanted]
        return tuple(changed)

    def _read_source_versions(self, provider: str, source: ClusterRecord) -> list[dict[str, str]]:
        """Return the add-on image versions in the source's packages: two during an upgrade. Only
        kube-proxy's if the package is gone."""
        package = source.software
        if package is None:
            packages = read_package_index(self._clients.bucket(provider)).packages
            package = next((entry for entry in packages if entry.name == source.package), None)
        if package is None:
            return [{PROXY: (source.actual or source.asked).kubernetes}]
        versions = [entry.versions for entry in (package, source.worker_software) if entry]
        return [{PROXY: has.kubernetes, **({DNS: has.coredns} if has.coredns else {})} for has in versions]
