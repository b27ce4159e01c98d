"""`wdrip apply` sends a set-up through the bucket, and shows only its revision."""

from starters import apply
from starters.client.session import load_config
from tests.activities.recovery.recoveries import secrets_of
from tests.starters.changes import MODERN, cluster
from tests.starters.errors import assert_invalid, error_line
from tests.wdrip.planning.change.clusters import edit
from wdrip import names
from wdrip.security.encryption import encrypt_object
from wdrip.store.keys.master_key import ensure_key

__all__ = ["cluster"]


def test_plan_and_record_have_only_a_revision_and_no_upload_remains(user, cluster, capsys):
    def run(setup):
        edits = MODERN | {"nodeSetup.named.gpu": setup}
        return apply.main(["-f", user.cluster_file(cluster, lambda document: edit(document, edits)), "--yes"])

    assert run({}) == 2
    assert_invalid(error_line(capsys), "nodeSetup.named.gpu", "neither files nor commands")

    key, master_key = names.secrets_key(cluster), ensure_key(load_config().provider(), user.bucket)
    user.bucket.put(key, encrypt_object(secrets_of("c1").to_bytes(), master_key, key))
    uploads = list(user.bucket.list(names.TRANSIT_PREFIX))
    assert run({"preKubeadmCommands": ["echo swordfish"]}) == 0
    printed = "".join(capsys.readouterr())
    assert "nodeSetup.named.gpu.revision" in printed
    assert "swordfish" not in printed + user.world.index[cluster].model_dump_json()
    assert "store_setups" in user.world.calls
    assert list(user.bucket.list(names.TRANSIT_PREFIX)) == uploads
