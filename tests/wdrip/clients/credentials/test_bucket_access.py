"""Each cause for which OSS refuses a company's account has its own message, and its remedy works."""

import pytest
import requests

from tests.localcloud.running import STRANGER
from tests.wdrip.clients.credentials.conftest import BUCKET, DOMAIN, INTERNAL, POLICY
from tests.wdrip.clients.credentials.policies import without
from wdrip.clients.errors import ForbiddenError
from wdrip.clients.oss import Bucket
from wdrip.errors import Denial, InvalidInput, PermanentError

DENY = {"Effect": "Deny", "Action": "oss:PutObject", "Resource": "*"}


def test_a_name_that_another_account_has_taken(company):
    keys = {"accessKeyId": STRANGER.access_key_id, "accessKeySecret": STRANGER.access_key_secret}
    Bucket(company.provider(bucketName="wdrip-index", **keys)).ensure()
    bucket = Bucket(company.root(bucketName="wdrip-index"))
    for call in (bucket.ensure, lambda: bucket.get("wdrip/a")):
        with pytest.raises(InvalidInput, match=r"^bucketName: .*another account.*unique across all accounts"):
            call()


def test_a_bucket_in_another_region(company):
    with pytest.raises(InvalidInput, match=r"^region: .*in another region, at oss-cn-hangzhou"):
        Bucket(company.root(region="cn-beijing")).ensure()


def test_a_missing_permission_is_not_called_a_foreign_bucket(company):
    with pytest.raises(
        InvalidInput, match=r"^credentials: the credentials lack oss:GetBucketInfo .*AccessDenied"
    ):
        Bucket(company.user(without("oss:GetBucketInfo"))).ensure()
    with pytest.raises(ForbiddenError, match=r"^cannot read .*lack oss:GetObject"):
        Bucket(company.user(without("oss:GetObject"))).head("wdrip/a")


def test_a_missing_permission_is_a_denial_even_when_it_is_reported_as_bad_input(company):
    with pytest.raises(InvalidInput) as refused:
        Bucket(company.user(without("oss:GetBucketInfo"))).ensure()
    with pytest.raises(ForbiddenError) as forbidden:
        Bucket(company.user(without("oss:GetObject"))).head("wdrip/a")
    assert refused.value.denial is forbidden.value.denial is Denial.PERMISSION


def test_a_deny_statement_is_found_in_the_right_policy(company):
    denying = {**POLICY, "Statement": [*POLICY["Statement"], DENY]}
    with pytest.raises(ForbiddenError, match="a Deny statement in a RAM policy denies oss:PutObject"):
        Bucket(company.user(denying)).put("wdrip/a", b"")
    company.admin.set_account(bucket_policies={BUCKET: denying})
    with pytest.raises(ForbiddenError, match="the bucket's policy denies"):
        Bucket(company.user()).put("wdrip/a", b"")


def test_an_unknown_cause_is_quoted(company):
    company.admin.add_fault(
        "oss", "GetObject", "error", status=403, code="AccessDenied", message="By referer."
    )
    with pytest.raises(ForbiddenError, match=r"By referer \(AccessDenied\)"):
        Bucket(company.user()).get("wdrip/a")


def test_a_locked_account(company):
    company.admin.set_account(locked=True)
    with pytest.raises(PermanentError, match=r"UserDisable.*bills"):
        Bucket(company.user()).get("wdrip/a")


def test_a_forbidden_public_endpoint_names_three_remedies(company):
    company.admin.set_account(public_oss_forbidden=True)
    with pytest.raises(
        InvalidInput, match=r"^endpoints\.ossDomain: .*custom domain.*-internal.*outside the mainland"
    ):
        Bucket(company.user()).get("wdrip/a")


@pytest.mark.parametrize(
    ("key", "host"), [("ossDomain", DOMAIN), ("ossDomain", "{bucket}.oss.acme.test"), ("oss", INTERNAL)]
)
def test_a_custom_domain_or_the_internal_endpoint_still_works(company, key, host):
    company.admin.set_account(public_oss_forbidden=True, oss_domains={DOMAIN: BUCKET})
    bucket = Bucket(company.user(endpoints={key: company.cloud.access.oss.replace("127.0.0.1", host)}))
    assert not bucket.ensure()
    bucket.put("wdrip/domain/a b", b"content")
    assert [found.key for found in bucket.list("wdrip/domain/")] == ["wdrip/domain/a b"]
    url = bucket.presigned_get("wdrip/domain/a b", 60, internal=False)
    assert requests.get(url, timeout=10).content == b"content"
    assert bucket.presigned_get("wdrip/a", 60).startswith(company.cloud.access.endpoints["ossInternal"])


def test_second_copies_never_go_to_the_first_buckets_domain(company):
    def url(domain: str, region: str) -> str:
        provider = company.user(endpoints={"ossDomain": domain}).with_bucket("copies", region)
        return Bucket(provider).presigned_get("wdrip/a", 60, internal=bool(region))

    assert url(f"https://{DOMAIN}", "").startswith(f"{company.cloud.access.oss}/copies/")
    assert url("https://{bucket}.oss.acme.test", "cn-beijing").startswith(
        "https://copies.oss.acme.test/wdrip/"
    )
