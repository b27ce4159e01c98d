"""The ROS template of a cluster: network, outbound access, the API server's load balancer, roles.

Machines are not in it: ECS owns them. The masters behind the load balancer are the parameter
`MasterInstanceIds`, changed by UpdateStack. The template needs only its parameters, so it also works manually
in the ROS console. An existing VPC and its vSwitches appear only by their ids, so deleting the stack cannot
affect them.
"""

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from wdrip import names
from wdrip.models.cluster.record import InfrastructureOutputs
from wdrip.models.config.cluster import ClusterConfig
from wdrip.planning.create.network import vswitch_ranges

EIP_BANDWIDTH = 100
"""Mbit/s limit of the public addresses. They are billed by traffic, so the limit itself costs nothing."""

UPDATED_TYPES = frozenset(
    {
        "ALIYUN::ECS::SecurityGroup",
        "ALIYUN::SLB::AccessControl",
        "ALIYUN::SLB::BackendServerAttachment",
        "ALIYUN::SLB::Listener",
    }
)
"""The types of the resources that wdrip changes. It only creates and deletes the others."""

BILLED_RESOURCES = {
    "ApiLoadBalancer": "the load balancer",
    "ApiAddress": "the API server's public address",
    "NatGateway": "the NAT gateway",
    "NatAddress": "the NAT gateway's address",
}
"""The resources that are not free, by logical id, with their names for users."""

_TAG_PARAMETER = {"Type": "String", "Description": "The cluster's name in a form that is valid in a tag"}

_ROLE_NAME_LENGTH = 64
"""Maximum length of a role's name (RAM CreateRole)."""

_TRUST_ECS = {
    "Version": "1",
    "Statement": [
        {
            "Action": "sts:AssumeRole",
            "Effect": "Allow",
            "Principal": {"Service": ["ecs.aliyuncs.com"]},
        }
    ],
}


def stack_template(
    config: ClusterConfig, *, changes_allow_list: bool = False, first_zones: Sequence[str] = ()
) -> dict[str, Any]:
    """Return the template of the cluster, as a mapping for CreateStack.

    changes_allow_list: for an update that may have to turn the listener's access control off.
    first_zones: those with which the stack was created; by default all.
    """
    return {
        "ROSTemplateFormatVersion": "2015-09-01",
        "Description": "wdrip: network, load balancer and roles of a self-managed Kubernetes cluster",
        "Parameters": {
            "ClusterName": {
                "Type": "String",
                "Description": "Name of the cluster; part of every resource's name",
            },
            "MasterInstanceIds": {
                "Type": "String",
                "Default": "",
                "Description": "Instance ids of the masters behind the API server's load balancer, by commas",
            },
            **({"ClusterTag": _TAG_PARAMETER} if _is_reserved(config.clusterid) else {}),
        },
        "Conditions": {"HasMasters": {"Fn::Not": {"Fn::Equals": [_ref("MasterInstanceIds"), ""]}}},
        "Resources": {
            **({} if config.iaas.vpc else _network(config) | _outbound_access(config, first_zones)),
            "SecurityGroup": _security_group(config),
            **_load_balancer(config, changes_allow_list),
            **(_public_address(config) if config.api_endpoint.public else {}),
            **_allow_list(config),
            **({"MasterDeploymentSet": _deployment_set()} if config.iaas.deployment_set else {}),
            **_roles(config.clusterid),
        },
        "Outputs": _outputs(config),
    }


def stack_parameters(cluster: str, master_ids: Iterable[str] = (), tag: str = "") -> dict[str, str]:
    """Return all parameters of the stack of `cluster`, with exactly `master_ids` behind the load balancer.

    tag: the cluster's tag on an existing stack, which an update must not change.
    """
    parameters = {"ClusterName": cluster, "MasterInstanceIds": ",".join(sorted(master_ids))}
    return parameters | ({"ClusterTag": tag or stack_tag(cluster)} if _is_reserved(cluster) else {})


def stack_tag(cluster: str) -> str:
    """Return the value of the cluster's tag on a new stack and its resources."""
    # No cluster's name has an underscore, so the value cannot be another cluster's.
    return f"cluster_{cluster}" if _is_reserved(cluster) else cluster


def _is_reserved(cluster: str) -> bool:
    """True if ROS, VPC and CLB reject the name as the value of a tag. ECS accepts it."""
    return cluster.startswith("aliyun")


def parse_stack_outputs(stack_id: str, outputs: Mapping[str, Any]) -> InfrastructureOutputs:
    """Convert a finished stack's outputs, given by `OutputKey`. Raises KeyError if one is missing."""
    return InfrastructureOutputs(
        stack_id=stack_id,
        vpc_id=outputs["VpcId"],
        vswitch_ids=outputs["VSwitchIds"],
        security_group_id=outputs["SecurityGroupId"],
        public_endpoint=outputs.get("PublicEndpoint", ""),
        private_endpoint=outputs["PrivateEndpoint"],
        master_role=outputs["MasterRole"],
        worker_role=outputs["WorkerRole"],
        deployment_set_id=outputs.get("DeploymentSetId", ""),
    )


def _resource(kind: str, properties: Mapping[str, Any], **attributes: Any) -> dict[str, Any]:
    return {"Type": f"ALIYUN::{kind}", "Properties": dict(properties), **attributes}


def _ref(name: str) -> dict[str, str]:
    return {"Ref": name}


def _attribute(resource: str, name: str) -> dict[str, list[str]]:
    return {"Fn::GetAtt": [resource, name]}


def _name(suffix: str) -> dict[str, list[Any]]:
    return {"Fn::Join": ["-", [_ref("ClusterName"), suffix]]}


def _tags(config: ClusterConfig) -> list[dict[str, Any]]:
    """Return the cluster's tag. Its value is the cluster's name, unless the cloud reserves that name."""
    parameter = "ClusterTag" if _is_reserved(config.clusterid) else "ClusterName"
    return [{"Key": names.TAG_CLUSTER, "Value": _ref(parameter)}]


def _resource_group(config: ClusterConfig) -> dict[str, str]:
    """Return the ResourceGroupId property, if configured. vSwitches and NAT gateways inherit the VPC's."""
    return {"ResourceGroupId": config.iaas.resource_group_id} if config.iaas.resource_group_id else {}


def _vswitch(zone: str) -> str:
    """Logical id of a zone's vSwitch: letters and digits only."""
    return "VSwitch" + "".join(character for character in zone.title() if character.isalnum())


def _vpc_id(config: ClusterConfig) -> object:
    return config.iaas.vpc.id if config.iaas.vpc else _ref("Vpc")


def _vswitch_id(config: ClusterConfig, zone: str) -> object:
    return config.iaas.vpc.vswitches[zone] if config.iaas.vpc else _ref(_vswitch(zone))


def _network(config: ClusterConfig) -> dict[str, Any]:
    iaas = config.iaas
    ranges = vswitch_ranges(iaas.vpccidr, iaas.all_zones)
    vswitches = {
        _vswitch(zone): _resource(
            "ECS::VSwitch",
            {
                "VpcId": _ref("Vpc"),
                "ZoneId": zone,
                "CidrBlock": str(ranges[zone]),
                "VSwitchName": _name(zone),
                "Tags": _tags(config),
            },
        )
        for zone in iaas.all_zones
    }
    vpc = {"VpcName": _ref("ClusterName"), "CidrBlock": str(iaas.vpccidr), "Tags": _tags(config)}
    return {"Vpc": _resource("ECS::VPC", vpc | _resource_group(config)), **vswitches}


def _security_group(config: ClusterConfig) -> dict[str, Any]:
    # Allow all traffic from the VPC and from pods, which use their own addresses.
    ingress = [_ingress_rule("all", -1, str(cidr)) for cidr in (config.iaas.vpccidr, config.network.podcidr)]
    # A layer-4 load balancer keeps the client's address. The allow-list also applies here, because networks
    # that are connected to the VPC can bypass the load balancer.
    api_sources = config.api_endpoint.allowed_sources or ("0.0.0.0/0",)
    ingress += [_ingress_rule("tcp", names.API_PORT, source) for source in api_sources]
    return _resource(
        "ECS::SecurityGroup",
        {
            "VpcId": _vpc_id(config),
            "SecurityGroupName": _ref("ClusterName"),
            "SecurityGroupType": "normal",
            "SecurityGroupIngress": ingress,
            **_resource_group(config),
            "Tags": _tags(config),
        },
    )


def _ingress_rule(protocol: str, port: int, source: str) -> dict[str, Any]:
    """Return a rule that admits traffic from the range `source`. Port -1 means all ports."""
    return {
        "IpProtocol": protocol,
        "PortRange": f"{port}/{port}",
        "SourceCidrIp": source,
        "NicType": "intranet",
        "Policy": "accept",
        "Priority": 1,
    }


def _outbound_access(config: ClusterConfig, first_zones: Sequence[str]) -> dict[str, Any]:
    """Return the NAT gateway with its address and SNAT entries. Zones added later get their own entry."""
    vswitches = [_vswitch(zone) for zone in first_zones or config.iaas.all_zones]
    added = [_vswitch(zone) for zone in config.iaas.all_zones if _vswitch(zone) not in vswitches]
    return {
        "NatGateway": _resource(
            "VPC::NatGateway",
            {
                "VpcId": _ref("Vpc"),
                "VSwitchId": _ref(vswitches[0]),
                "NatGatewayName": _name("nat"),
                "NatType": "Enhanced",
                "NetworkType": "internet",
                "InternetChargeType": "PayByLcu",
                "Tags": _tags(config),
            },
        ),
        "NatAddress": _address(config, "nat"),
        "NatAddressAssociation": _resource(
            "VPC::EIPAssociation",
            {"AllocationId": _ref("NatAddress"), "InstanceId": _ref("NatGateway")},
        ),
        "SnatEntry": _snat_entry(vswitches),
        # An entry's vSwitches cannot be updated, and replacing it would cut off the running machines.
        **{f"SnatEntry{vswitch}": _snat_entry([vswitch]) for vswitch in added},
    }


def _snat_entry(vswitches: Sequence[str]) -> dict[str, Any]:
    return _resource(
        "VPC::SnatEntry",
        {
            "SnatTableId": _attribute("NatGateway", "SNatTableId"),
            "SnatIp": _attribute("NatAddress", "EipAddress"),
            "SourceVSwitchIds": [_ref(vswitch) for vswitch in vswitches],
        },
        # ROS sees no reference to the association, but VPC refuses an address that is not bound yet.
        DependsOn=["NatAddressAssociation"],
    )


def _load_balancer(config: ClusterConfig, changes_allow_list: bool) -> dict[str, Any]:
    # An update that removes the allow-list must turn access control off explicitly.
    access: dict[str, Any] = {"AclStatus": "off"} if changes_allow_list else {}
    if config.api_endpoint.allowed_sources is not None:
        access = {"AclStatus": "on", "AclType": "white", "AclIds": [_attribute("ApiAllowList", "AclId")]}
    return {
        "ApiLoadBalancer": _resource(
            "SLB::LoadBalancer",
            {
                "LoadBalancerName": _name("apiserver"),
                "AddressType": "intranet",
                "VpcId": _vpc_id(config),
                "VSwitchId": _vswitch_id(config, config.iaas.zoneid),
                # Pay-by-specification load balancers have not been sold since 2025-06-01.
                "InstanceChargeType": "PayByCLCU",
                **_resource_group(config),
                "Tags": _tags(config),
            },
        ),
        "ApiListener": _resource(
            "SLB::Listener",
            {
                "LoadBalancerId": _ref("ApiLoadBalancer"),
                "Protocol": "tcp",
                "ListenerPort": names.API_PORT,
                "BackendServerPort": names.API_PORT,
                "Bandwidth": -1,
                "Scheduler": "wrr",
                **access,
                # The shortest that SLB allows: a dead API server is taken out after about 6 s.
                "HealthCheck": {
                    "HealthCheckType": "tcp",
                    "Port": names.API_PORT,
                    "Interval": 2,
                    "Timeout": 2,
                    "HealthyThreshold": 2,
                    "UnhealthyThreshold": 3,
                },
            },
        ),
        "ApiBackends": _resource(
            "SLB::BackendServerAttachment",
            {
                "LoadBalancerId": _ref("ApiLoadBalancer"),
                "BackendServerList": {"Fn::Split": [",", _ref("MasterInstanceIds")]},
                "BackendServerWeightList": [100],
            },
            Condition="HasMasters",
            DependsOn=["ApiListener"],
        ),
    }


def _allow_list(config: ClusterConfig) -> dict[str, Any]:
    sources = config.api_endpoint.allowed_sources
    if sources is None:
        return {}
    # One listener serves both addresses, and the cluster's own machines connect to the private one.
    entries = [{"Entry": source} for source in dict.fromkeys((str(config.iaas.vpccidr), *sources))]
    properties = {"AclName": _name("apiserver"), "AclEntries": entries, "Tags": _tags(config)}
    return {"ApiAllowList": _resource("SLB::AccessControl", properties | _resource_group(config))}


def _deployment_set() -> dict[str, Any]:
    return _resource(
        "ECS::DeploymentSet",
        {
            "DeploymentSetName": _name("masters"),
            "Strategy": "Availability",
            # A master on a shared server is better than a stopped one.
            "OnUnableToRedeployFailedInstance": "CancelMembershipAndStart",
        },
    )


def _public_address(config: ClusterConfig) -> dict[str, Any]:
    return {
        "ApiAddress": _address(config, "apiserver"),
        "ApiAddressAssociation": _resource(
            "VPC::EIPAssociation",
            {"AllocationId": _ref("ApiAddress"), "InstanceId": _ref("ApiLoadBalancer")},
        ),
    }


def _address(config: ClusterConfig, suffix: str) -> dict[str, Any]:
    return _resource(
        "VPC::EIP",
        {
            "Name": _name(suffix),
            "Bandwidth": EIP_BANDWIDTH,
            "InternetChargeType": "PayByTraffic",
            "InstanceChargeType": "Postpaid",
            **_resource_group(config),
            "Tags": _tags(config),
        },
    )


def _role_name(cluster: str, role: str) -> str:
    """Return a role name that is unique in the account. A hash replaces the end of a long cluster name."""
    name = f"{cluster}-{role}-role"
    if len(name) <= _ROLE_NAME_LENGTH:
        return name
    digest = hashlib.sha256(cluster.encode()).hexdigest()[:8]
    suffix = f"-{digest}-{role}-role"
    return cluster[: _ROLE_NAME_LENGTH - len(suffix)] + suffix


def _roles(cluster: str) -> dict[str, Any]:
    return {
        f"Kubernetes{role.title()}Role": _resource(
            "RAM::Role",
            {
                "RoleName": _role_name(cluster, role),
                "Description": f"Machines of a wdrip cluster: {role}",
                "AssumeRolePolicyDocument": _TRUST_ECS,
                "DeletionForce": True,
            },
        )
        for role in (names.ROLE_MASTER, names.ROLE_WORKER)
    }


def _outputs(config: ClusterConfig) -> dict[str, Any]:
    values: dict[str, Any] = {
        "VpcId": _vpc_id(config),
        "VSwitchIds": {zone: _vswitch_id(config, zone) for zone in config.iaas.all_zones},
        "SecurityGroupId": _ref("SecurityGroup"),
        "LoadBalancerId": _ref("ApiLoadBalancer"),
        "PrivateEndpoint": _attribute("ApiLoadBalancer", "IpAddress"),
        "MasterRole": _attribute("KubernetesMasterRole", "RoleName"),
        "WorkerRole": _attribute("KubernetesWorkerRole", "RoleName"),
    }
    if config.api_endpoint.public:
        values["PublicEndpoint"] = _attribute("ApiAddress", "EipAddress")
    if config.iaas.deployment_set:
        values["DeploymentSetId"] = _attribute("MasterDeploymentSet", "DeploymentSetId")
    return {key: {"Value": value} for key, value in values.items()}
