"""Regular expressions for user input. Each must match the whole text.

The configuration file, the custom resources and their CRDs use the same ones. A CRD needs them anchored.
"""

DNS_LABEL = r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?"
"""One part of a DNS name (RFC 1123)."""

NAMESPACE = r"[a-z]([a-z0-9-]{0,61}[a-z0-9])?"

CLUSTER_NAME = r"[a-z][a-z0-9-]{0,52}[a-z0-9]"
"""A security group's name has at least 2 characters (ECS CreateSecurityGroup). A longer name would not fit
into machine names (`names.machine_name`)."""

REGION_OR_ZONE = r"[a-z]{2}(-[a-z0-9]+)+"
"""A region or zone, e.g. `cn-hangzhou` or `cn-hangzhou-k`."""

INSTANCE_TYPE = r"ecs(\.[a-z0-9-]+)+"
IMAGE = r"[A-Za-z0-9][A-Za-z0-9_.:-]{1,127}"
IMAGE_OR_NONE = rf"({IMAGE})?"

DISK_GIGABYTES = range(20, 2049)
"""System disk sizes that every category allows, except at its lowest performance levels (RunInstances)."""
KMS_KEY = r"[A-Za-z0-9][A-Za-z0-9-]{0,63}"
MOUNT_PATH = r"/[A-Za-z0-9_./-]{0,200}"

GIB = r" ?(?:[Gg][Ii]?[Bb]?)?"
TIB = r" ?[Tt][Ii]?[Bb]?"
"""The units of a disk's size. All are binary, as in ECS."""
QUARTERS = r"\.(?:25|5|75)0*"
"""The fractions that a size in TiB may have."""

DISK_SIZE = (
    rf"0*((2[0-9]|[3-9][0-9]|[1-9][0-9]{{2}}|1[0-9]{{3}}|20[0-3][0-9]|204[0-8]){GIB}"
    rf"|([12](\.0+)?|[01]{QUARTERS}){TIB})"
)
"""A size within DISK_GIGABYTES, e.g. `40G` or `1.5Ti`."""

DATA_DISK_GIGABYTES = range(1, 100_000)
DATA_DISK_SIZE = rf"0*([1-9][0-9]{{0,4}}{GIB}|([1-9][0-9]?(\.0+)?|[0-9]{{1,2}}{QUARTERS}){TIB})"

REGISTRY = r"[a-z0-9]([a-z0-9.-]*[a-z0-9])?(:\d{1,5})?(/[a-z0-9]+([._-]+[a-z0-9]+)*)*"
"""Host and path of an image registry, without a scheme."""

VERSION = r"v?\d+\.\d+\.\d+([-+][0-9A-Za-z][0-9A-Za-z.+-]*)?"
"""A version of Kubernetes, etcd or a runtime, e.g. `1.20.4-aliyun.1`."""

KUBEADM_TOKEN = r"[a-z0-9]{6}\.[a-z0-9]{16}"  # noqa: S105 - a pattern, not a token
"""A bootstrap token (Kubernetes: `bootstrap.kubernetes.io/token`)."""

LABEL_VALUE = r"([A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?)?"
LABEL_KEY = r"([a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?"
"""A key of a label or taint: a name, optionally after a DNS name and a slash."""

ARGUMENT_VALUE = r"[A-Za-z0-9_.,:;=/@%+*<>~!\[\]{}-]*"
"""No space, quote, `$` or backslash: the value ends up in a file that systemd reads as an environment."""

BUCKET = r"[a-z0-9][a-z0-9-]{1,61}[a-z0-9]"
"""A bucket's name (OSS PutBucket)."""

SERVICE_URL = r"https?://[^/\s?#]+/?"
"""Scheme, host and port of a service."""


def anchor(pattern: str) -> str:
    """Anchor the pattern for JSON schemas and pydantic, which would otherwise match any part of a text."""
    return f"^{pattern}$"
