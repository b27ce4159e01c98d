"""Example files: access to the cloud, cluster configuration and node pool."""

from functools import cache

from wdrip.models.base.version import minor
from wdrip.models.config.cluster import ClusterConfig
from wdrip.package.versions import companions

CONFIG = """
clusterid: "{name}"
iaas:
  workerCount: 1
  image: "centos_7_9_x64_20G_alibase_20210623.vhd"
  disk:
    size: 40G
    type: "cloud_essd"
  region: "{region}"
  zoneid: {region}-k
  instance: "ecs.c6.xlarge"
registry: registry-vpc.cn-hangzhou.aliyuncs.com
namespace: default
cloudType: public
kubernetes:
  name: kubernetes
  version: 1.20.4-aliyun.1
etcd:
  name: etcd
  version: v3.4.3
runtime:
  name: docker
  version: 19.03.5
sans:
  - 192.168.0.1
network:
  mode: ipvs
  podcidr: 172.16.0.1/16
  svccidr: 172.19.0.1/20
  domain: cluster.domain
  netMask: 25
"""

ACCESS = """\
apiVersion: alibabacloud.com/v1
contexts:
- context:
    provider-key: alibaba.dev
  name: devEnv
current-context: devEnv
kind: Config
providers:
- name: alibaba.dev
  provider:
    name: alibaba
    value:
      accessKeyId: LTAIexample
      accessKeySecret: very-secret
      bucketName: wdrip-index
      region: cn-hangzhou
"""
"""`~/.wdrip/config`."""

NODE_POOL = """
apiVersion: alibabacloud.com/v1
kind: NodePool
metadata:
  name: nodepool-01
  namespace: kube-system
spec:
  id: "very-long-id-xxxxx"
  infra:
    desiredCapacity: 1
    cpu: 4
    memory: 8
    imageId: centos_7_9_x64_20G_alibase_20210623.vhd
"""


def example_yaml(name: str, token: str) -> str:
    """Return the example config.yaml with this name and kubeadm token."""
    version = "  version: 1.20.4-aliyun.1\n"
    return CONFIG.format(name=name, region="cn-hangzhou").replace(
        version, f"{version}  kubeadmToken: {token}\n"
    )


def without_safe_defaults(config: str) -> str:
    """Return the example config.yaml with what a cluster of 0.6.0 lacked turned off."""
    keys = "".join(f"  {key}: false\n" for key in ("encryptSecrets", "auditLog", "reserveResources"))
    config = config.replace("\nkubernetes:\n", f"\nkubernetes:\n{keys}")
    return config.replace("\niaas:\n", "\niaas:\n  encryptDisks: false\n")


NEW_IMAGE = "aliyun_3_x64_20G_alibase_20260513.vhd"


def with_version(config: str, version: str, kubernetes: str = "") -> str:
    """Return the example config.yaml with this version of Kubernetes and matching components.

    kubernetes: further lines of that section.
    """
    runs = companions(version)
    changes = {
        **({"centos_7_9_x64_20G_alibase_20210623.vhd": NEW_IMAGE} if minor(version) >= (1, 32) else {}),
        "  version: 1.20.4-aliyun.1\n": f"  version: {version}\n{kubernetes}",
        "  version: v3.4.3\n": f"  version: v{runs.etcd}\n",
        "  name: docker\n  version: 19.03.5\n": f"  name: containerd\n  version: {runs.containerd}\n",
    }
    for guides, asked in changes.items():
        assert guides in config
        config = config.replace(guides, asked)
    return config


def example_config(name: str, region: str = "cn-hangzhou") -> ClusterConfig:
    """Return the example configuration as a starter passes it on: without the token."""
    return _parse_config(name, region).model_copy(deep=True)


@cache
def _parse_config(name: str, region: str) -> ClusterConfig:
    return ClusterConfig.from_yaml(CONFIG.format(name=name, region=region))
