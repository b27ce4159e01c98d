"""Checks a configuration's network settings. The checks only read, and need no workflow."""

from collections.abc import Callable
from ipaddress import IPv4Network

from cryptography import x509

from activities.machine.run_command import LAUNCHER_SECONDS
from wdrip.clients.vpc import VpcClient
from wdrip.errors import InvalidInput, SeveralInvalid
from wdrip.models.config.cluster import ClusterConfig
from wdrip.nodes.launcher import launch
from wdrip.nodes.registries import configure_registries
from wdrip.planning.create.network import list_problems


def require_vpc(config: ClusterConfig, connect: Callable[[], VpcClient]) -> list[str]:
    """Raise InvalidInput unless the cluster fits into `iaas.vpc`, if set. Return notes for the user."""
    wanted = config.iaas.vpc
    if wanted is None:
        return []
    client = connect()
    vpc = client.vpc(wanted.id)
    vswitches = {vswitch_id: client.vswitch(vswitch_id) for vswitch_id in wanted.vswitches.values()}
    if problems := list_problems(config, wanted, vpc.ranges if vpc else None, vswitches):
        raise problems[0] if len(problems) == 1 else SeveralInvalid(problems)
    if vpc and vpc.nat_gateway_ids:
        return []
    return [
        f"{wanted.id} has no NAT gateway, and wdrip adds none: without another route, machines cannot pull "
        "images from the internet"
    ]


def require_routable_sources(config: ClusterConfig) -> None:
    """Raise InvalidInput if an allowed source is in the pods' or Services' range.

    The load balancer keeps the client's address, so a master would send its answers into the cluster. That
    may begin long after the create, when a Node gets that part of the range.
    """
    for source in config.api_endpoint.allowed_sources or ():
        for field, cidr in (("podcidr", config.network.podcidr), ("svccidr", config.network.svccidr)):
            if IPv4Network(source).subnet_of(cidr):
                raise InvalidInput(
                    f"network.{field}",
                    f"{cidr} contains {source} of apiEndpoint.allowedSources, which masters could not answer",
                    "choose another range; the cluster's own pods need no entry in the list",
                )


def require_registries(config: ClusterConfig) -> None:
    """Raise InvalidInput unless machines can receive and use `runtime.registries`."""
    registries = config.runtime.registries
    for index, registry in enumerate(registries):
        try:
            if registry.ca:
                x509.load_pem_x509_certificates(registry.ca.encode())
        except ValueError:
            field, remedy = f"runtime.registries[{index}].ca", "copy the whole file below `ca: |`"
            raise InvalidInput(field, "has a damaged certificate", remedy) from None
    try:
        launch(configure_registries(registries), LAUNCHER_SECONDS)
    except ValueError:
        raise InvalidInput(
            "runtime.registries",
            "is too long for a command to a machine",
            "shorten each `ca` to the one root certificate that is needed",
        ) from None
