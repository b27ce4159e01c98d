"""No cluster and no second copy begins in a public bucket, and wdrip's own buckets block public access."""

import oss2
import pytest

from starters import bootstrap, create
from tests.policies import policy_for, previous_policy
from tests.starters.doctor.validation import validate
from wdrip.clients.credentials.policy import least_policy
from wdrip.errors import InvalidInput
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.store.public_access import find_public_access, require_private_copies

OPENINGS = {
    "acl": lambda bucket: bucket.put_bucket_acl("public-read"),
    "policy": lambda bucket: bucket.put_bucket_policy(policy_for("*")),
}


def make_public(account, name, opening="acl"):
    """Create a bucket as the account's owner, open it to everyone, and return the owner's client."""
    access = account.cloud.access
    auth = oss2.AuthV4(access.access_key_id, access.access_key_secret)
    bucket = oss2.Bucket(auth, access.oss, name, region="cn-hangzhou")
    bucket.create_bucket()
    bucket.delete_bucket_public_access_block()
    OPENINGS[opening](bucket)
    return bucket


@pytest.mark.parametrize("opening", OPENINGS)
@pytest.mark.parametrize(("suffix", "field"), [("", "bucketName"), ("-copies", "backup.copyTo.bucket")])
def test_create_is_refused_until_public_access_is_blocked(account, opening, suffix, field):
    account.configure(policy=least_policy([account.name, f"{account.name}-copies"]))
    account.prepare()
    file = account.file(backup={"copyTo": {"bucket": f"{account.name}-copies"}})
    public = make_public(account, account.name + suffix, opening)
    with pytest.raises(InvalidInput, match=f"^{field}: .*bucket {public.bucket_name} .*Secrets"):
        validate(file)
    public.put_bucket_public_access_block(True)
    assert not any("public" in note for note in validate(file).notes)


def test_create_writes_nothing_to_a_public_bucket(account, capsys):
    public = make_public(account, account.name)
    assert create.main(["--config", account.file()]) == 2
    assert "bucketName: anyone on the internet may read" in capsys.readouterr().err
    assert public.list_objects_v2().object_list == []


def test_bootstrap_writes_nothing_to_a_bucket_with_a_public_policy(account, capsys):
    public = make_public(account, account.name, "policy")
    assert bootstrap.main(["--config", account.file()]) == 2
    assert f"wdrip: bucketName: the policy of bucket {account.name} allows" in capsys.readouterr().err
    assert public.list_objects_v2().object_list == []


def test_wdrip_blocks_public_access_to_its_new_bucket_without_relying_on_the_default(account):
    assert account.bucket.ensure()
    calls = account.admin.calls("oss", "PutBucketPublicAccessBlock")
    assert [call["status"] for call in calls if call["params"]["bucket"] == account.name] == [200]
    assert account.bucket.blocks_public_access()


def test_previous_ram_policy_still_creates_and_still_finds_a_public_acl(account):
    account.configure(policy=previous_policy(account.name))
    account.prepare()
    assert "lack oss:GetBucketPolicyStatus" in " ".join(validate(account.file()).notes)
    make_public(account, account.name)
    with pytest.raises(InvalidInput, match="ACL public-read"):
        validate(account.file())


def test_public_bucket_that_is_already_in_use_still_works_and_is_reported(account):
    copies = f"{account.name}-copies"
    account.configure(policy=least_policy([account.name, copies]))
    for name in (account.name, copies):
        make_public(account, name, "policy")
    assert not account.bucket.ensure()
    assert account.bucket.create("wdrip/a", b"")
    assert "allows public access" in find_public_access(account.bucket, "cn-hangzhou").message

    old, new = (BackupPolicy.model_validate({"keep": keep, "copyTo": {"bucket": copies}}) for keep in (4, 8))
    assert require_private_copies(account.provider, new, old) == []
    with pytest.raises(InvalidInput, match=copies):
        require_private_copies(account.provider, new, BackupPolicy())
