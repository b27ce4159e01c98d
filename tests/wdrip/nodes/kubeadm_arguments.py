"""Sample arguments of the components."""

from tests.world.examples import example_config
from wdrip.nodes.kubeadm import KubeadmInput, NodeIdentity

NODE = NodeIdentity(
    name="192.168.0.77.i-bp12a2wcmbrd4383cai3",
    ip="192.168.0.77",
    provider_id="cn-hangzhou.i-bp12a2wcmbrd4383cai3",
)
GIVEN = KubeadmInput(
    cluster_name="kubernetes-id-001",
    kubernetes_version="v1.20.2",
    endpoint_name="apiserver.kubernetes-id-001.wdrip",
    sans=("192.168.0.1", "192.168.0.200", "127.47.0.1", "192.168.0.77"),
    pod_cidr="172.16.0.0/16",
    service_cidr="172.19.0.0/20",
    dns_domain="cluster.domain",
    node_mask=25,
    proxy_mode="ipvs",
    image_repository="registry-vpc.cn-hangzhou.aliyuncs.com/acs",
    node=NODE,
    kubernetes=example_config("kubernetes-id-001").kubernetes,
)
