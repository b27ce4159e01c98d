"""The keys for an existing VPC, the API endpoint and registries: what a file alone shows to be wrong."""

import pytest

from tests.world.examples import example_config
from tests.world.networks import IN_VPC, config_with
from wdrip.errors import InvalidInput
from wdrip.models.config.cluster import ClusterConfig

VPC = IN_VPC["vpc"]
PEM = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"


def sources(value: object) -> dict:
    return {"apiEndpoint": {"allowedSources": value}}


def registries(*entries: dict) -> dict:
    return {"runtime": {"registries": list(entries)}}


@pytest.mark.parametrize(
    ("sections", "field", "text"),
    [
        ({"iaas": {"vpc": VPC}}, "iaas.vpccidr", "write the range of vpc-1"),
        ({"iaas": {**IN_VPC, "vpc": {**VPC, "id": "prod"}}}, "iaas.vpc.id", "not the id of a VPC"),
        ({"iaas": {**IN_VPC, "zones": ["cn-hangzhou-j"]}}, "iaas.vpc.vswitches", "`cn-hangzhou-j: vsw-"),
        (
            {"iaas": {**IN_VPC, "vpc": {**VPC, "vswitches": {**VPC["vswitches"], "cn-hangzhou-j": "vsw-2"}}}},
            "iaas.vpc.vswitches",
            "add it to iaas.zones",
        ),
        ({"iaas": {**IN_VPC, "vpccidr": "172.16.0.0/16"}}, "network.podcidr", "overlaps VPC range"),
        ({"iaas": {"metadataTokens": "v2"}}, "iaas.metadataTokens", "'required'"),
        ({"apiEndpoint": {"public": False}}, "apiEndpoint.public", "iaas.vpc"),
        (sources([]), "apiEndpoint.allowedSources", "is empty"),
        (sources(None), "apiEndpoint.allowedSources", "is empty"),
        (sources(["office"]), "apiEndpoint.allowedSources[0]", "not an IPv4"),
        (sources(["203.0.113.7/8"]), "apiEndpoint.allowedSources[0]", "203.0.113.7 for one address"),
        (sources([f"203.0.113.{n}" for n in range(50)]), "apiEndpoint.allowedSources", "at most 49"),
        (registries({"host": "../etc", "ca": PEM}), "runtime.registries[0].host", "docker.io"),
        (registries({"host": "a.test"}), "runtime.registries[0]", "neither mirrors nor a ca"),
        (registries(*[{"host": "a.test", "ca": PEM}] * 2), "runtime.registries", "a.test twice"),
        (
            registries({"host": "a.test", "mirrors": ["https://me:secret@b.test"]}),
            "runtime.registries[0].mirrors[0]",
            "without user name or password",
        ),
        (
            registries({"host": "a.test", "ca": PEM + PEM.replace("CERTIFICATE", "secret KEY") + PEM}),
            "runtime.registries[0].ca",
            "never a private key",
        ),
    ],
)
def test_bad_settings_are_refused_with_field_and_remedy(sections: dict, field: str, text: str) -> None:
    with pytest.raises(InvalidInput) as refused:
        config_with(**sections)
    assert refused.value.field == field
    assert text in str(refused.value)
    assert "secret" not in str(refused.value)


def test_unused_settings_are_not_shown() -> None:
    shown = example_config("c1").dump_for_users()
    keys = {*shown, *shown["iaas"], *shown["runtime"]}
    assert not keys & {"apiEndpoint", "vpc", "deploymentSet", "metadataTokens", "registries"}


@pytest.mark.parametrize(
    "endpoint", [{"public": False}, {"allowedSources": ["203.0.113.7", "203.0.113.7/32"]}]
)
def test_settings_are_read_back_as_stored(endpoint: dict) -> None:
    config = config_with(iaas=IN_VPC, apiEndpoint=endpoint, **registries({"host": "a.test:8443", "ca": PEM}))
    assert ClusterConfig.model_validate_json(config.model_dump_json()) == config
    assert config.api_endpoint.allowed_sources in (None, ["203.0.113.7/32"])
