"""Each source of credentials, with the real library, for ECS, ROS and OSS; and its bad input."""

import json
import re
import sys
from datetime import UTC, datetime, timedelta

import pytest

from starters.cli import main
from tests.credential_server import ROLE
from tests.wdrip.clients.credentials.conftest import POLICY, key_of
from wdrip.clients.account import AccountClient
from wdrip.clients.ecs import EcsClient
from wdrip.clients.errors import CredentialsError
from wdrip.clients.oss import Bucket
from wdrip.clients.ros import RosClient
from wdrip.errors import InvalidInput

MAY_ASSUME = {"Version": "1", "Statement": [{"Effect": "Allow", "Action": "sts:AssumeRole", "Resource": "*"}]}
OIDC_PROVIDER = "acs:ram::1470000000000001:oidc-provider/ack-rrsa"


def caller(provider) -> str:
    """Who it is, after a call to each service."""
    assert EcsClient(provider).zones()
    assert RosClient(provider).find_stack("none") is None
    Bucket(provider).put("wdrip/a", b"content")
    assert Bucket(provider).get("wdrip/a") == b"content"
    return AccountClient(provider).identity().arn.rpartition(":")[2]


def write_profiles(company, **profiles) -> None:
    path = company.home / ".aliyun" / "config.json"
    path.parent.mkdir(exist_ok=True)
    entries = [{"name": name, "expired_seconds": 0, **profile} for name, profile in profiles.items()]
    path.write_text(json.dumps({"current": entries[0]["name"], "profiles": entries}))


def profile_of(issued, mode="StsToken", **more):
    names = {
        "AccessKeyId": "access_key_id",
        "AccessKeySecret": "access_key_secret",
        "SecurityToken": "sts_token",
    }
    return {"mode": mode, **{key: issued.get(name, "") for name, key in names.items()}, **more}


def oidc_role(company):
    (company.home / "token").write_text("the-jwt")
    return company.admin.add_role("pod", POLICY, oidc_provider_arn=OIDC_PROVIDER, oidc_token="the-jwt")


def test_access_keys(company):
    assert AccountClient(company.root()).identity().kind == "Account"
    assert caller(company.user()) == "user/sre"


def test_sts_token_in_the_file_or_the_environment(company):
    token = company.admin.issue_token("ci", POLICY, 900)
    assert caller(company.provider(**key_of(token))) == "assumed-role/ci/admin"
    environment = {
        "ALIBABA_CLOUD_ACCESS_KEY_ID": token["AccessKeyId"],
        "ALIBABA_CLOUD_ACCESS_KEY_SECRET": token["AccessKeySecret"],
        "ALIBABA_CLOUD_SECURITY_TOKEN": token["SecurityToken"],
    }
    assert caller(company.provider(environment)) == "assumed-role/ci/admin"


def test_variables_of_other_programs_do_not_change_a_configured_key(company, server):
    environment = {
        "ALIBABA_CLOUD_SECURITY_TOKEN": "of-another-key",
        "ALIBABA_CLOUD_PROFILE": "another",
        "ALIBABA_CLOUD_CREDENTIALS_URI": server.uri,
    }
    assert caller(company.user(environment=environment)) == "user/sre"


def test_assumed_role(company):
    role = {"roleArn": company.admin.add_role("deploy", POLICY, external_id="acme"), "externalId": "acme"}
    assert caller(company.user(MAY_ASSUME, credentials={"assumeRole": role})) == "assumed-role/deploy/wdrip"


def test_oidc_in_the_file_or_the_environment(company):
    arn = oidc_role(company)
    oidc = {"roleArn": arn, "providerArn": OIDC_PROVIDER, "tokenFile": "~/token", "sessionName": "worker"}
    assert caller(company.provider(credentials={"oidc": oidc})) == "assumed-role/pod/worker"
    environment = {
        "ALIBABA_CLOUD_ROLE_ARN": arn,
        "ALIBABA_CLOUD_OIDC_PROVIDER_ARN": OIDC_PROVIDER,
        "ALIBABA_CLOUD_OIDC_TOKEN_FILE": str(company.home / "token"),
    }
    assert caller(company.provider(environment)) == "assumed-role/pod/wdrip"


def test_uri_is_asked_once_for_all_clients(company, server):
    assert caller(company.provider(credentials={"uri": server.uri})) == "assumed-role/wdrip/admin"
    assert (
        caller(company.provider({"ALIBABA_CLOUD_CREDENTIALS_URI": server.uri})) == "assumed-role/wdrip/admin"
    )
    assert len(server.issued) == 1


def test_instance_role_with_a_metadata_token(company, server):
    provider = company.provider(credentials={"instanceRole": ROLE}, endpoints={"metadata": server.url})
    assert caller(provider) == "assumed-role/wdrip/admin"


def test_profiles_of_the_cli(company, server):
    admin = company.admin
    arn, assumer = admin.add_role("deploy", POLICY), admin.add_user("assumer", MAY_ASSUME)
    printed = company.home / "printed"
    printed.write_text(json.dumps(profile_of(admin.issue_token("tool", POLICY, 900))))
    oidc = {"oidc_provider_arn": OIDC_PROVIDER, "oidc_token_file": str(company.home / "token")}
    profiles = {
        "user/sre": profile_of(admin.add_user("sre", POLICY), "AK"),
        "assumed-role/ci/admin": profile_of(admin.issue_token("ci", POLICY, 900)),
        "assumed-role/deploy/me": profile_of(assumer, "RamRoleArn", ram_role_arn=arn, ram_session_name="me"),
        "assumed-role/deploy/wdrip": {
            "mode": "ChainableRamRoleArn",
            "source_profile": "first",
            "ram_role_arn": arn,
        },
        "assumed-role/pod/wdrip": {"mode": "OIDC", "ram_role_arn": oidc_role(company), **oidc},
        "assumed-role/wdrip/admin": {"mode": "CredentialsURI", "credentials_uri": server.uri},
        "assumed-role/tool/admin": {"mode": "External", "process_command": f"cat {printed}"},
    }
    write_profiles(company, first=profile_of(assumer, "AK"), **profiles)
    assert [caller(company.provider(credentials={"profile": name})) for name in profiles] == list(profiles)
    assert caller(company.provider({"ALIBABA_CLOUD_PROFILE": "user/sre"})) == "user/sre"


def test_a_profile_that_another_program_rewrites_is_read_again(company):
    write_profiles(company, sso=profile_of(company.admin.issue_token("before", POLICY, 900)))
    provider = company.provider(credentials={"profile": "sso"})
    assert caller(provider) == "assumed-role/before/admin"
    write_profiles(company, sso=profile_of(company.admin.issue_token("after", POLICY, 900)))
    assert caller(provider) == "assumed-role/after/admin"


def test_nothing_but_the_setting_asks_the_metadata_service(company, server):
    endpoints = {"metadata": server.url}
    write_profiles(
        company,
        host={"mode": "EcsRamRole", "ram_role_name": ROLE},
        chained={
            "mode": "ChainableRamRoleArn",
            "source_profile": "host",
            "ram_role_arn": "acs:ram::1:role/a",
        },
    )
    with pytest.raises(InvalidInput, match="accessKeyId: is missing"):
        company.provider({"ALIBABA_CLOUD_ECS_METADATA": ROLE}, endpoints=endpoints)
    for profile in ("host", "chained"):
        with pytest.raises(CredentialsError, match=r"credentials\.instanceRole"):
            caller(company.provider(credentials={"profile": profile}, endpoints=endpoints))
    assert server.asked == []


@pytest.fixture
def refusal(company, monkeypatch, capsys):
    """The one line with which `wdrip get` refuses a provider."""
    monkeypatch.setenv("WDRIP_CONFIG", str(company.config))
    monkeypatch.setenv("HOME", str(company.home))
    monkeypatch.setattr(sys, "argv", ["wdrip"])

    def refuse(**value) -> str:
        company.write(**value)
        assert main(["get"]) == 2
        printed = capsys.readouterr().err
        assert "Traceback" not in printed
        (line,) = [line for line in printed.splitlines() if line.startswith("wdrip: ")]
        return line

    return refuse


def test_an_expired_token_is_refused(company, refusal):
    token = company.admin.issue_token("ci", POLICY, -1)
    line = refusal(**key_of(token))
    assert line.startswith("wdrip: securityToken: the key or token has expired")
    assert "get a new one" in line
    with pytest.raises(CredentialsError, match=r"securityToken: .*InvalidSecurityToken\.Expired"):
        EcsClient(company.provider(**key_of(token))).zones()
    write_profiles(company, sso=profile_of(token))
    assert "credentials.profile: the key or token has expired" in refusal(credentials={"profile": "sso"})


def test_a_new_token_that_seems_expired_names_the_clock(company, server, refusal, monkeypatch):
    role = {"roleArn": company.admin.add_role("deploy", POLICY)}
    user = key_of(company.admin.add_user("sre", MAY_ASSUME))
    # For this process, that is the same as a clock of its own that is an hour ahead.
    monkeypatch.setattr(company.cloud.context, "clock", lambda: datetime.now(UTC) - timedelta(hours=1))
    for value in (
        {"credentials": {"uri": server.uri}},
        {"credentials": {"instanceRole": ROLE}, "endpoints": {"metadata": server.url}},
        {"credentials": {"assumeRole": role}, **user},
    ):
        line = refusal(**value)
        assert re.search(r"this machine's clock shows [-\d]+ [:\d]+ UTC.*correct the system clock", line)


def test_a_profile_that_does_not_exist_is_refused(company, refusal):
    assert "credentials.profile: there is no profile prod: " in refusal(credentials={"profile": "prod"})
    write_profiles(
        company, dev={"mode": "AK"}, loop={"mode": "ChainableRamRoleArn", "source_profile": "loop"}
    )
    line = refusal(credentials={"profile": "prod"})
    assert "(it has: dev, loop); create it with `aliyun configure --profile prod`" in line
    assert "it lacks 'access_key_id'" in refusal(credentials={"profile": "dev"})
    assert "its own source_profile" in refusal(credentials={"profile": "loop"})


def test_a_source_that_refuses_is_named_without_its_secrets(company, server, refusal, closed_address):
    oidc = {"roleArn": oidc_role(company), "providerArn": OIDC_PROVIDER, "tokenFile": "~/token"}
    (company.home / "token").write_text("secret-jwt")
    user = key_of(company.admin.add_user("sre", POLICY))
    nowhere = {"sts": f"http://{closed_address}"}
    for value, expected in (
        ({"credentials": {"oidc": oidc}}, "AuthenticationFail.OIDCToken.Invalid"),
        ({"credentials": {"oidc": oidc}, "endpoints": nowhere}, "nothing listens there"),
        ({"credentials": {"oidc": {**oidc, "tokenFile": "~/none"}}}, "none cannot be read"),
        ({"credentials": {"uri": f"{server.url}/secret-path"}}, "credentials.uri: cannot get"),
        ({"credentials": {"assumeRole": {"roleArn": oidc["roleArn"]}}, **user}, "sts:AssumeRole"),
        ({"credentials": {"instanceRole": "other"}, "endpoints": {"metadata": server.url}}, "HTTP 404"),
    ):
        line = refusal(**value)
        assert expected in line
        assert "secret-" not in line


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ({"credentials": {"profile": "a", "instanceRole": "b"}}, "credentials: has profile and instanceRole"),
        ({"credentials": {"profile": "a"}, "accessKeyId": "LTAI"}, "profile: is set beside an access key"),
        ({"credentials": {"assumeRole": {"roleArn": "deploy"}}}, "roleArn: is not a role's ARN"),
        ({"credentials": {"uri": "vault"}}, "uri: is not a URL"),
        ({"bucketName": "replace-with-your-own-bucket-name"}, "bucketName: is still a placeholder"),
    ],
)
def test_a_malformed_setting_is_refused(company, value, expected):
    with pytest.raises(InvalidInput, match=expected):
        company.provider(**value)
