"""Whose credentials a provider has, and what its account may buy."""

from dataclasses import dataclass

from wdrip.clients.alibaba import CloudCalls, Parameters, RpcSender, sdk_config
from wdrip.models.config.provider import Provider


@dataclass(frozen=True)
class Identity:
    account_id: str
    arn: str
    """E.g. `acs:ram::1234:assumed-role/wdrip/session`."""
    kind: str
    """`Account` for the root user, `RAMUser` or `AssumedRoleUser`."""


@dataclass(frozen=True)
class AccountLimits:
    """An account's quotas in a region. A field is None if ECS does not report it."""

    max_vcpus: int | None
    """Of pay-as-you-go machines, as is `used_vcpus`."""
    used_vcpus: int | None
    max_daily_commands: int | None
    """Cloud Assistant's quota."""
    verified: bool | None
    """False if the account lacks the real-name authentication, and so gets no machine in the mainland."""


class GetCallerIdentityRequest(Parameters):
    """STS's own SDK is not worth a dependency for this one call."""


class AccountClient:
    """Every call raises wdrip's errors, and buys nothing."""

    def __init__(self, provider: Provider) -> None:
        self._provider = provider
        self._call = CloudCalls(provider)

    def identity(self) -> Identity:
        """Return whose credentials these are. It needs no permission."""
        send = RpcSender(self._provider, self._provider.sts_endpoint, "2015-04-01", regional=False)
        body = self._call(send, GetCallerIdentityRequest(), "identify the credentials")
        return Identity(body["AccountId"], body["Arn"], body["IdentityType"])

    def limits(self) -> AccountLimits:
        from alibabacloud_ecs20140526 import client, models

        ecs = client.Client(sdk_config(self._provider, self._provider.endpoints.ecs))
        request = models.DescribeAccountAttributesRequest(region_id=self._provider.region)
        body = self._call(ecs.describe_account_attributes, request, "read the account's quotas").to_map()
        values = {
            item["AttributeName"]: str(value.get("Value"))
            for item in body.get("AccountAttributeItems", {}).get("AccountAttributeItem", ())
            for value in item.get("AttributeValues", {}).get("ValueItem", ())
        }

        def number(name: str) -> int | None:
            return int(values[name]) if values.get(name, "").isdecimal() else None

        verified = values.get("real-name-authentication")
        return AccountLimits(
            max_vcpus=number("max-postpaid-instance-vcpu-count"),
            used_vcpus=number("used-postpaid-instance-vcpu-count"),
            max_daily_commands=number("max-axt-invocation-daily"),
            # The third value, `unnecessary`, is that of a region outside the mainland.
            verified=None if verified is None else verified not in ("no", "none"),
        )
