"""The restored add-ons: their settings are those of the backup, except what depends on this cluster."""

from activities.api.admission import fail_on_refusal
from activities.api.session import cluster_api
from activities.machine.bootstrap import image_repository
from activities.recovery.offers import read_backup_record
from activities.runtime.stage_activity import StageCall, stage_activity
from activities.store.packages import read_package_index
from activities.support.clients import Clients
from wdrip.models.cluster.record import ClusterRecord
from wdrip.planning.create.addons import DNS, PROXY, replace_images


class RecoveryAddons:
    """Adapts kube-proxy and CoreDNS to the cluster that they were restored onto."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @stage_activity
    def bind_addons(self, task: StageCall) -> tuple[str, ...]:
        """Replace an image of the backup's package that this cluster's machines do not have by the one that
        they have; returns what was changed. Everything else stays as users left it."""
        source = read_backup_record(self._clients, task.record.provider, task.backup)
        brought = self._brought(task.record.provider, source)
        repositories = {image_repository(source.config), image_repository(task.record.config)}
        changed: list[str] = []
        with fail_on_refusal(), cluster_api(self._clients, task.record) as api:
            carried = api.node_images(task.node.machine.node_name)
            for plural, name in (("daemonsets", PROXY), ("deployments", DNS)):
                found = api.system_object(plural, name)
                if found is None:
                    continue
                containers = found["spec"]["template"]["spec"]["containers"]
                wanted = replace_images(containers, brought, repositories, carried)
                if wanted is not None:
                    spec = {"template": {"spec": {"containers": wanted}}}
                    api.change_system_object(plural, found, {"spec": spec})
                    changed += [f"{name}: {each['image']}" for each in wanted]
        return tuple(changed)

    def _brought(self, provider: str, source: ClusterRecord) -> dict[str, str]:
        """Versions of the add-ons' images in the package of that cluster, by name. Without the package only
        that of kube-proxy is known."""
        package = source.software
        if package is None:
            packages = read_package_index(self._clients.bucket(provider)).packages
            package = next((each for each in packages if each.name == source.package), None)
        if package is None:
            return {PROXY: (source.actual or source.asked).kubernetes}
        coredns = package.versions.coredns
        return {PROXY: package.versions.kubernetes, **({DNS: coredns} if coredns else {})}
