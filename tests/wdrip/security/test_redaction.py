"""Secrets are taken out of logs; what explains a failure stays."""

from base64 import b64encode

import pytest

from wdrip.security.redaction import HIDDEN, redact

KEY = "-----BEGIN RSA PRIVATE KEY-----\nMIIEow\nabcd\n-----END RSA PRIVATE KEY-----"
PKCS8, EC = (KEY.replace("RSA PRIVATE", kind) for kind in ("PRIVATE", "EC PRIVATE"))
JWT = "eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJ4In0.c2lnbmF0dXJl"


@pytest.mark.parametrize(
    ("log", "secret"),
    [
        (f"before\n{KEY}\nafter", "MIIEow"),
        (f"before\n{KEY[:45]}", "MIIEow"),
        (f"wdrip join: finished with exit code 1\n{KEY[34:]}\nafter", "abcd"),
        ("kubeadm join 10.0.0.1:6443 --token abcdef.0123456789abcdef", "0123456789abcdef"),
        (
            "kubeadm join --certificate-key f8902e114ef118304e561c3ecd4d0b543adc226b7a07f675f56564185ffe0c07",
            "f890",
        ),
        ("curl: http://wdrip.oss/x.tar?OSSAccessKeyId=LTAI5tQ&Signature=c2ln%3D: 403", "c2ln"),
        ("proxy http://user:pass@10.0.0.1:3128 refused", "user:pass"),
        (f"Authorization: Bearer {JWT}", "c2lnbmF0dXJl"),
        (f"token={JWT}", "c2lnbmF0dXJl"),
        ("AccessKeyId LTAI5tFrGDqLyXQHCwDvR5aP", "LTAI5tFrGDqLyXQHCwDvR5aP"),
        ('{"AccessKeySecret": "hgbVkIjsDqWc8wU3", "a": 1}', "hgbVkIjsDqWc8wU3"),
        ('"SecurityToken":"CAISgwJ1q6Ft5B2y"', "CAISgwJ1q6Ft5B2y"),
        ("password: hunter2-hunter2", "hunter2"),
        ('I1001 http.go:9] "Request Body" body="{\\"password\\":\\"hunter2-hunter2\\"}"', "hunter2"),
        ("exec: csi --access-key-secret hunter2-hunter2 --v 5", "hunter2"),
        ("    client-key-data: LS0tLS1CRUdJTiBSU0E", "LS0tLS1CRUdJTiBSU0E"),
        *((f'"ca.key": "{b64encode(key.encode()).decode()}"', "LS0tLS1CRUdJTiB") for key in (KEY, PKCS8, EC)),
    ],
)
def test_secret_is_hidden(log: str, secret: str) -> None:
    assert secret in log
    shown = redact(log)
    assert secret not in shown
    assert HIDDEN in shown
    assert redact(shown) == shown


@pytest.mark.parametrize(
    "log",
    [
        "error execution phase preflight: couldn't validate the identity of the API Server: dial tcp "
        "192.168.0.75:6443: connect: connection refused",
        "ERROR: line 41: exit code 1 from: kubeadm join --config /run/wdrip/kubeadm.yaml",
        "12:01:02 waiting up to 120s for etcd: yes, after 3s",
        "node 192.168.0.77.i-bp12a2wcmbrd4383cai3 is not Ready: KubeletNotReady",
        "sha256:6266988902813a8d0f4ab2a3a2c1f1f6f6bb0c1f7f0fbdaf28f5a7e5e2a9f7cd",
        "the bootstrap token has expired",
        "unknown flag: --token --v=5",
        f"ca.crt: {b64encode(b'-----BEGIN CERTIFICATE-----').decode()}",
    ],
)
def test_diagnostic_text_is_not_redacted(log: str) -> None:
    assert redact(log) == log
