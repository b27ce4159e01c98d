"""The secrets bundle through a rotation. Real OpenSSL verifies the chains."""

import json
import subprocess
from dataclasses import replace

import pytest
import yaml

from tests.wdrip.security.generations import NEIGHBOURS, bundle_when
from wdrip.errors import PermanentError
from wdrip.models.change_state.rotation import Trust
from wdrip.security import pki
from wdrip.security.bundle import RetiredKeys, SecretsBundle
from wdrip.security.generations import (
    MAX_RETIRED,
    cross_certificate,
    follow_trust,
    issue_server_chain,
    with_keys_to_read,
)


def secretbox_keys(bundle):
    providers = yaml.safe_load(bundle.encryption_configuration())["resources"][0]["providers"]
    return providers[0]["secretbox"]["keys"]


def signing_keys(bundle):
    cas = (bundle.cluster_ca, bundle.etcd_ca, bundle.front_proxy_ca)
    return {*(ca.key for ca in cas), bundle.service_account_key, bundle.kubeadm_token}


def verifies(folder, chain, cas, purpose):
    (folder / "chain").write_text(chain)
    (folder / "cas").write_text(cas)
    command = [
        "openssl",
        "verify",
        "-x509_strict",
        "-purpose",
        purpose,
        "-CAfile",
        "cas",
        "-untrusted",
        "chain",
        "chain",
    ]
    return subprocess.run(command, cwd=folder, capture_output=True, check=False).returncode == 0


def test_a_cluster_that_was_never_rotated_stores_nothing_new():
    assert "rotation" not in json.loads(bundle_when("original").to_bytes())
    assert [key["name"] for key in secretbox_keys(bundle_when("original"))] == ["key1"]


@pytest.mark.parametrize("states", NEIGHBOURS, ids="-".join)
def test_neighbouring_states_accept_each_others_credentials(states):
    for issuer, reader in (map(bundle_when, states), map(bundle_when, reversed(states))):
        assert signing_keys(issuer) in [signing_keys(keys) for keys in reader.trusted]
        assert secretbox_keys(issuer)[0] in secretbox_keys(reader)
        assert issuer.backup_key in reader.backup_keys


@pytest.mark.parametrize(("state", "retired"), [("completed", "original"), ("stopped", "issuing")])
def test_only_the_keys_that_decrypt_outlive_their_generation(state, retired):
    bundle, gone = bundle_when(state), bundle_when(retired)
    assert not [key for key in signing_keys(gone) if json.dumps(key) in bundle.to_bytes().decode()]
    assert bundle.backup_keys == (bundle.backup_key, gone.backup_key)
    assert [key["secret"] for key in secretbox_keys(bundle)] == [bundle.secretbox_key, gone.secretbox_key]


def test_the_old_ca_alone_verifies_servers_until_the_rotation_is_completed(tmp_path):
    old, new = bundle_when("original").ca_bundle, bundle_when("completed").ca_bundle
    during, after = (
        issue_server_chain(bundle_when(state), "api", ["api"]) for state in ("issuing", "completed")
    )
    assert all(verifies(tmp_path, during.certificate, cas, "sslserver") for cas in (old, new, old + new))
    assert not verifies(tmp_path, after.certificate, old, "sslserver")


def test_the_cross_certificate_admits_no_client_after_a_stop(tmp_path):
    issuing = bundle_when("issuing")
    chain = pki.issue_session(issuing.cluster_ca, "admin", ()).certificate + cross_certificate(issuing)
    assert verifies(tmp_path, chain, issuing.ca_bundle, "sslclient")
    assert not verifies(tmp_path, chain, bundle_when("stopped").ca_bundle, "sslclient")
    assert not cross_certificate(bundle_when("trusting")) + cross_certificate(bundle_when("returning"))


def test_a_late_retry_does_not_bring_an_earlier_state_back():
    assert follow_trust(bundle_when("completed"), Trust(serial=2, issuer=2, other=1)) == bundle_when(
        "completed"
    )


def test_secrets_that_lack_the_issuer_are_rejected():
    with pytest.raises(PermanentError, match="older than its last rotation"):
        follow_trust(bundle_when("original"), Trust(serial=3, issuer=2))


def test_a_stop_keeps_the_key_of_encryption_that_was_turned_on_during_the_rotation():
    issuing = bundle_when("issuing")
    issuing = replace(issuing, other=replace(issuing.other, secretbox_key=""))
    stopped = follow_trust(
        follow_trust(issuing, Trust(serial=3, issuer=1, other=2)), Trust(serial=4, issuer=1)
    )
    assert secretbox_keys(SecretsBundle.from_bytes(stopped.to_bytes())) == secretbox_keys(issuing)


def test_everything_but_the_credentials_is_kept_and_retired_keys_are_bounded():
    retired = tuple(RetiredKeys(str(number), "", "") for number in range(MAX_RETIRED))
    bundle = replace(
        bundle_when("issuing"), packages=("p",), setups={"a": "b"}, stored={"later": 1}, retired=retired
    )
    after = SecretsBundle.from_bytes(follow_trust(bundle, Trust(serial=3, issuer=2)).to_bytes())
    assert (after.packages, after.setups, after.stored["later"]) == (("p",), {"a": "b"}, 1)
    assert after.retired == (*bundle_when("completed").retired, *retired[:-1])


def test_a_backups_keys_decrypt_but_are_not_trusted():
    present = replace(bundle_when("completed"), retired=())
    assert with_keys_to_read(present, bundle_when("trusting")) == bundle_when("completed")
