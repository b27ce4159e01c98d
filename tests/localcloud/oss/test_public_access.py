"""Block Public Access, and which bucket policies count as public."""

import oss2
import pytest
import requests

from tests.policies import policy_for

OPENINGS = {
    "bucket acl": lambda bucket: bucket.put_bucket_acl("public-read"),
    "object acl": lambda bucket: bucket.put_object_acl("k", "public-read"),
    "bucket policy": lambda bucket: bucket.put_bucket_policy(policy_for("*")),
}


@pytest.mark.parametrize("what", OPENINGS)
def test_block_rejects_new_public_permissions_and_ignores_existing_ones(bucket, cloud, what):
    def read_anonymously():
        return requests.get(f"{cloud.access.oss}/{bucket.bucket_name}/k", timeout=10).status_code

    bucket.put_object("k", b"x")
    assert bucket.get_bucket_public_access_block().block_public_access
    with pytest.raises(oss2.exceptions.AccessDenied, match=f"Put public {what} is not allowed"):
        OPENINGS[what](bucket)
    bucket.put_bucket_public_access_block(False)
    assert read_anonymously() == 403
    OPENINGS[what](bucket)
    assert read_anonymously() == 200
    bucket.put_bucket_public_access_block(True)
    assert read_anonymously() == 403


@pytest.mark.parametrize("auth", ["V4"], indirect=True)
def test_policy_is_public_unless_its_principal_or_a_condition_is_fixed(bucket):
    def is_public():
        return b"<IsPublic>true<" in bucket._get_bucket_config("policyStatus").read()

    assert not is_public()
    bucket.delete_bucket_public_access_block()
    for principal, condition, expected in (
        ("*", None, True),
        ("2021476040493500", None, False),
        ("*", {"StringEquals": {"acs:SourceVpc": "vpc-1"}}, False),
        ("*", {"StringNotEquals": {"acs:SourceVpc": "vpc-1"}}, True),
        ("*", {"StringLike": {"acs:SourceVpc": ["vpc-*"]}}, True),
        ("*", {"IpAddress": {"acs:SourceVpcIp": ["10.0.0.0/8"]}}, False),
        ("*", {"IpAddress": {"acs:SourceVpcIp": ["10.0.0.0/7"]}}, True),
    ):
        bucket.put_bucket_policy(policy_for(principal, condition))
        assert is_public() == expected, (principal, condition)
