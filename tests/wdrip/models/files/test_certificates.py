"""A certificate reaches the machines as valid PEM, however it was pasted."""

import ssl
from textwrap import indent

import pytest

from tests.wdrip.models.files.samples import CLUSTER, cluster, edited, in_kubernetes
from wdrip.models.config.registries import Registry
from wdrip.nodes.registries import registry_files

BUNDLE = ssl.DER_cert_to_PEM_cert(bytes(range(200))) + ssl.DER_cert_to_PEM_cert(bytes(range(96)))


def read_both(written):
    block = indent(f"ca: {written}", " " * 6).lstrip()
    registry = edited(CLUSTER, "runtime:\n", f"runtime:\n  registries:\n  - host: a.example\n    {block}\n")
    oidc = in_kubernetes(f"oidc:\n  issuerUrl: https://a.example\n  clientId: a\n  {block}")
    return {cluster(registry).runtime.registries[0].ca, cluster(oidc).kubernetes.oidc.ca}


@pytest.mark.parametrize("style", ["\n{}", "{}", ">\n{}", '"{}"', "|\n{}"])
def test_line_breaks_are_restored(style):
    assert read_both(style.format(BUNDLE.strip())) == {BUNDLE}


def test_valid_pem_is_not_changed():
    spaced = BUNDLE.replace("-\n-", "-\n\n-").strip()
    assert read_both(f"|-\n{spaced}") == {spaced}


@pytest.mark.parametrize("separator", [" ", ""])
def test_certificate_that_was_stored_as_one_line_is_written_as_pem(separator):
    stored = Registry(host="a.example", ca=BUNDLE.replace("\n", separator))
    assert registry_files(stored)["ca.crt"] == BUNDLE
