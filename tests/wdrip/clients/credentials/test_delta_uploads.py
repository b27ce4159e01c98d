"""The recorder's script uploads with an STS token, under the least policy. Only etcdctl is scripted."""

import os

import pytest

from tests.localcloud.running import wait_until
from tests.wdrip.clients.credentials.conftest import POLICY, key_of
from tests.wdrip.nodes.conftest import bundle, sandbox
from tests.wdrip.nodes.recording import Recording, await_log, read_log, start_recorder
from wdrip.clients.oss import Bucket
from wdrip.nodes.launcher import ExitCode
from wdrip.nodes.recorder_operations import install_recorder, is_delivered, renew_recorder

__all__ = ["bundle", "sandbox"]

ETCDCTL = """#!/bin/bash
case "$*" in
    *"endpoint status"*) echo '{"cluster_id":7}' ;;
    *" put "*/credential) cat >/run/published.new && mv /run/published.new /run/published ;;
    *" get "*/credential*) cat /run/published ;;
    *" get "*marker*) echo '{"mod_revision":1}' ;;
    *" get "*/history*) echo '"Revision" : 1' ;;
    *" txn "*) cat >/dev/null; printf '%s\\n' '"Revision" : 1' '"Succeeded" : true' ;;
    *" lock "*) echo held; exec sleep infinity ;;
    *" watch "*) exec tail -n +1 -s 0.1 -f /run/changes ;;
esac
"""
VALUE, IN_BASE64 = b"password!", "cGFzc3dvcmQh"


@pytest.fixture
def master(sandbox, bundle):
    sandbox.program("etcdctl", ETCDCTL)
    # Any process that stays alive can stand for etcd.
    member = f"\n[[ $2 != *MainPID ]] || exec echo MainPID={os.getpid()}\n"
    sandbox.program(
        "systemctl", sandbox.path("/usr/local/sbin/systemctl").read_text().replace("\n", member, 1)
    )
    sandbox.run("mkdir -p /etc/wdrip; touch /run/changes")
    sandbox.path("/etc/wdrip/backup.key").write_text(bundle.backup_key)
    return sandbox


@pytest.fixture
def with_token(company, bundle, tmp_path):
    """Return a function that opens the bucket with a new token."""
    company.admin.set_account(token_characters=4000)

    def open_bucket():
        token = key_of(company.admin.issue_token("wdrip", POLICY, 600))
        provider = company.provider(endpoints={"ossInternal": company.cloud.access.oss}, **token)
        return Recording(tmp_path, tmp_path, bundle, Bucket(provider))

    return open_bucket


def change(master, revision):
    fields = f'"key":"L2E=","create_revision":2,"mod_revision":{revision},"value":"{IN_BASE64}"'
    with master.path("/run/changes").open("a") as changes:
        changes.write('{"Events":[{"kv":{' + fields + '}}],"CompactRevision":0,"Created":false}\n')


def renew(master, recording):
    credential = recording.credential()
    assert is_delivered(credential, master.launch(renew_recorder(credential)).output)
    return recording


def test_deltas_wait_encrypted_on_the_disk_from_one_token_to_the_next(master, with_token, skip):
    assert master.launch(install_recorder(0.2, 1)).code == 0
    first = renew(master, with_token())
    change(master, 2)
    start_recorder(master)
    assert wait_until(first.deltas, 60), read_log(master)

    skip(601)
    change(master, 3)
    await_log(master, "HTTP status 403")
    assert master.run(f"grep -rls -e {IN_BASE64} -e x-oss-signature /var/lib/wdrip/recorder").output == ""

    second = renew(master, with_token())
    assert wait_until(lambda: 3 in second.revisions(), 60), read_log(master)
    assert [(event.revision, event.value) for event in second.events()] == [(2, VALUE), (3, VALUE)]
    assert "ERROR" not in read_log(master)


def test_a_master_does_not_publish_a_credential_that_it_cannot_decrypt(master, with_token):
    master.path("/etc/wdrip/backup.key").write_text("another key")
    assert master.launch(renew_recorder(with_token().credential())).code == ExitCode.NOT_IN_TIME
    assert not master.path("/run/published").exists()
