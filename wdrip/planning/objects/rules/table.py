"""Which rule applies to which resource. To add a rule, write a subclass of `Rule` and list it here."""

from collections.abc import Mapping
from fnmatch import fnmatchcase
from functools import lru_cache

from wdrip.models.api.resources import GROUP
from wdrip.planning.objects import kinds
from wdrip.planning.objects.rules import cluster, network, operators, pods, rollouts, state, storage
from wdrip.planning.objects.rules.base import Rule

_ROUTES = (
    "*routes.gateway.networking.k8s.io",
    "ingressroute*.traefik.*",
    "virtualservices.networking.istio.io",
    "gateways.networking.istio.io",
    "httpproxies.projectcontour.io",
    "virtualservers.k8s.nginx.org",
    "apisixroutes.apisix.apache.org",
    "mappings.getambassador.io",
    "dnsendpoints.externaldns.k8s.io",
)

_POD_ADDRESSES = (
    "ipamblocks.*projectcalico.org",
    "ipamhandles.*projectcalico.org",
    "blockaffinities.*projectcalico.org",
    "ciliumendpoint*.cilium.io",
    "ciliumidentities.cilium.io",
    "ciliumnodes.cilium.io",
    "*.whereabouts.cni.cncf.io",
    "ips.kubeovn.io",
    "podenis.network.alibabacloud.com",
    "nodes.network.alibabacloud.com",
    "networkinterfaces.network.alibabacloud.com",
)

_RULES: Mapping[str, Rule] = {
    kinds.NAMESPACES: cluster.Namespace(),
    **dict.fromkeys(kinds.CLASSES, cluster.Class()),
    kinds.ACCOUNTS: cluster.ServiceAccount(),
    kinds.ROLE_BINDINGS: cluster.RoleBinding(),
    kinds.CLUSTER_ROLE_BINDINGS: cluster.ClusterRoleBinding(),
    kinds.CLUSTER_ROLES: cluster.ClusterRole(),
    kinds.SECRETS: state.Secret(),
    kinds.CONFIG_MAPS: state.ConfigMap(),
    kinds.ENDPOINTS: state.Endpoints(),
    "endpointslices.discovery.k8s.io": state.EndpointSlice(),
    kinds.CLAIMS: storage.Claim(),
    kinds.VOLUMES: storage.PersistentVolume(),
    "volumesnapshots.snapshot.storage.k8s.io": storage.VolumeSnapshot(),
    kinds.SERVICES: network.Service(),
    "ingresses.networking.k8s.io": network.Ingress(),
    "albconfigs.alibabacloud.com": network.Ingress(),
    **dict.fromkeys(_ROUTES, network.Route()),
    **dict.fromkeys(_POD_ADDRESSES, network.PodAddresses()),
    kinds.PODS: pods.Pod(),
    kinds.JOBS: pods.Job(),
    kinds.CRON_JOBS: pods.CronJob(),
    "replicationcontrollers": pods.Workload(),
    kinds.DEPLOYMENTS: rollouts.Deployment(),
    kinds.REPLICA_SETS: rollouts.ReplicaSet(),
    kinds.STATEFUL_SETS: rollouts.StatefulSet(),
    kinds.REVISIONS: rollouts.ControllerRevision(),
    kinds.DAEMON_SETS: rollouts.DaemonSet(),
    kinds.CRDS: operators.Definition(),
    "certificaterequests.cert-manager.io": operators.Issuance(),
    "*.acme.cert-manager.io": operators.Issuance(),
    # These get the default rule, because their controllers rebuild the whole status.
    "*.cert-manager.io": Rule(),
    f"mastersets.{GROUP}": Rule(),
    f"nodepools.{GROUP}": Rule(),
}
"""The rules by resource name or pattern. The first match applies."""

REMEMBERED = (
    (
        *kinds.CLASSES,
        kinds.CRDS,
        kinds.CLUSTER_ROLE_BINDINGS,
        kinds.PODS,
        kinds.CRON_JOBS,
        kinds.DEPLOYMENTS,
        kinds.REPLICA_SETS,
        kinds.STATEFUL_SETS,
        kinds.DAEMON_SETS,
    ),
    (kinds.REVISIONS,),
)
"""The resources for which `Rule.remember` is called. A group can use what earlier groups recorded."""


@lru_cache(maxsize=1024)
def rule_for(resource: str) -> Rule:
    default = operators.CustomResource() if kinds.is_custom(resource) else Rule()
    return next((rule for pattern, rule in _RULES.items() if fnmatchcase(resource, pattern)), default)
