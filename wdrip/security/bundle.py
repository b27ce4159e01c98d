"""A cluster's secrets: its identity, without which none of its backups can be used."""

import base64
import hashlib
import hmac
import json
import secrets
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace
from typing import Any, Self

import yaml

from wdrip.errors import PermanentError
from wdrip.models.change_state.rotation import FIRST_GENERATION
from wdrip.security import pki
from wdrip.security.pki import KeyPair

_CAS = ("cluster_ca", "front_proxy_ca", "etcd_ca")
_TEXTS = ("service_account_key", "kubeadm_token")
_SECRETBOX_KEY = "secretbox_key"
_PACKAGES = "packages"
_SETUPS = "setups"
_ROTATION = "rotation"
_SECRETBOX_KEY_BYTES = 32


@dataclass(frozen=True, repr=False)
class RetiredKeys:
    """The keys of a former generation that still decrypt old data. None of them gives access to a cluster."""

    backup_key: str
    secretbox_name: str
    secretbox_key: str


@dataclass(frozen=True, repr=False)
class SecretsBundle:
    """CAs, service account key and bootstrap token. Stored encrypted in the bucket, never in a payload."""

    cluster_ca: KeyPair
    front_proxy_ca: KeyPair
    etcd_ca: KeyPair
    service_account_key: str
    """PEM private key that signs service account tokens."""
    kubeadm_token: str
    """The bootstrap token that `kubeadm init` requires. It expires at once, and no machine joins with it."""
    stored: Mapping[str, Any] = field(default_factory=dict, compare=False)
    """The document that it was read from. Fields that a newer version added are written back."""
    secretbox_key: str = ""
    """Base64 of the key with which the API servers encrypt Secrets in etcd; empty when they do not."""
    packages: tuple[str, ...] = ()
    """Hashes of the bucket's packages when the cluster was created; empty for older clusters."""
    setups: Mapping[str, str] = field(default_factory=dict, hash=False)
    """The content of the user's `nodeSetup` by revision, as `Setup.reveal` returns it."""
    serial: int = 0
    """See `Trust.serial`. The fields from here on are stored only once the cluster has been rotated."""
    generation: int = FIRST_GENERATION
    """The generation of the CAs and keys above, which sign and encrypt."""
    secretbox_name: str = "key1"
    """The name of `secretbox_key`, which precedes each encrypted Secret in etcd."""
    other: "SecretsBundle | None" = None
    """During a rotation: the CAs and keys that are accepted as well."""
    retired: tuple[RetiredKeys, ...] = ()
    """The most recently needed come first."""

    @property
    def trusted(self) -> tuple["SecretsBundle", ...]:
        """The generations that the cluster accepts, the issuing one first."""
        return (self, self.other) if self.other else (self,)

    @property
    def ca_bundle(self) -> str:
        """The certificates (PEM) of the trusted cluster CAs. kubeadm signs with the first."""
        return "".join(keys.cluster_ca.certificate for keys in self.trusted)

    @property
    def backup_keys(self) -> tuple[str, ...]:
        """All keys that decrypt backups: the one that encrypts, the other trusted one, and retired ones."""
        trusted = [keys.backup_key for keys in self.trusted]
        return tuple(dict.fromkeys([*trusted, *(keys.backup_key for keys in self.retired)]))

    @property
    def backup_key(self) -> str:
        """The key that encrypts backups (64 hex digits), derived one-way from the etcd CA's key, which no
        machine has."""
        purpose = b"wdrip/backup-encryption/1"
        return hmac.new(self.etcd_ca.key.encode(), purpose, hashlib.sha256).hexdigest()

    @classmethod
    def new(cls, kubeadm_token: str, generation: int = FIRST_GENERATION) -> Self:
        # OpenSSL finds an issuer by its name, so two CAs that are trusted together need different names.
        suffix = "" if generation == FIRST_GENERATION else f"-{generation}"
        return cls(
            generation=generation,
            secretbox_name=f"key{generation}",
            cluster_ca=pki.new_ca(f"kubernetes{suffix}"),
            front_proxy_ca=pki.new_ca(f"front-proxy-ca{suffix}"),
            etcd_ca=pki.new_ca(f"etcd-ca{suffix}"),
            service_account_key=pki.private_pem(pki.new_private_key()),
            kubeadm_token=kubeadm_token,
        )

    def for_encryption(self, encrypt_secrets: bool) -> Self:
        """Return the bundle for this value of `kubernetes.encryptSecrets`, generating a key if it needs one.

        Raises PermanentError when it has a key that the API server would not use.
        """
        if self.secretbox_key and not encrypt_secrets:
            raise PermanentError(
                "the backup's Secrets are encrypted at rest, but the recovery was planned without their key"
            )
        if self.secretbox_key or not encrypt_secrets:
            return self
        key = base64.b64encode(secrets.token_bytes(_SECRETBOX_KEY_BYTES)).decode()
        return replace(self, secretbox_key=key)

    def encryption_configuration(self, *, only_decrypts: bool = False) -> str:
        """Return the file for kube-apiserver's `--encryption-provider-config`; empty if there is no key.

        only_decrypts: write Secrets unencrypted, because another API server may not have the key yet.
        """
        if not self.secretbox_key:
            return ""
        # The first key encrypts. The API server tries all keys of a name, so names may repeat.
        holders: list[SecretsBundle | RetiredKeys] = [*self.trusted, *self.retired]
        keys = dict.fromkeys((item.secretbox_name, item.secretbox_key) for item in holders)
        providers = [
            {"secretbox": {"keys": [{"name": name, "secret": key} for name, key in keys if key]}},
            # Secrets restored from a cluster without encryption stay readable.
            {"identity": {}},
        ]
        if only_decrypts:
            providers.reverse()
        document = {
            "apiVersion": "apiserver.config.k8s.io/v1",
            "kind": "EncryptionConfiguration",
            "resources": [{"resources": ["secrets"], "providers": providers}],
        }
        return yaml.safe_dump(document, sort_keys=False)

    def to_bytes(self) -> bytes:
        """Serialize as plain JSON, which must be encrypted immediately."""
        cas = {name: self._serialize_pair(name, getattr(self, name)) for name in _CAS}
        texts = {name: getattr(self, name) for name in _TEXTS}
        if self.secretbox_key:
            texts[_SECRETBOX_KEY] = self.secretbox_key
        # Keep the stored fields, which a newer wdrip may have added. But drop the stored packages and
        # set-ups: if there are none now, nothing below would overwrite them.
        others = {name: value for name, value in self.stored.items() if name not in (_PACKAGES, _SETUPS)}
        packages = {_PACKAGES: self.packages} if self.packages else {}
        setups = {_SETUPS: dict(self.setups)} if self.setups else {}
        return json.dumps(
            {**others, **cas, **texts, **packages, **setups, **self._serialize_rotation()}
        ).encode()

    def _serialize_rotation(self) -> dict[str, Any]:
        fields = ("serial", "generation", "secretbox_name", "other", "retired")
        values = {name: getattr(self, name) for name in fields}
        if _ROTATION not in self.stored and values == {name: getattr(type(self), name) for name in fields}:
            return {}
        values["other"] = self.other and json.loads(self.other.to_bytes())
        values["retired"] = [asdict(keys) for keys in self.retired]
        return {_ROTATION: {**self.stored.get(_ROTATION, {}), **values}}

    @classmethod
    def _parse_rotation(cls, stored: Mapping[str, Any]) -> dict[str, Any]:
        retired = (
            RetiredKeys(keys["backup_key"], keys["secretbox_name"], keys["secretbox_key"])
            for keys in stored["retired"]
        )
        return {
            **{name: stored[name] for name in ("serial", "generation", "secretbox_name")},
            "other": stored["other"] and cls.from_bytes(json.dumps(stored["other"]).encode()),
            "retired": tuple(retired),
        }

    def _serialize_pair(self, name: str, pair: KeyPair) -> dict[str, Any]:
        return {**self.stored.get(name, {}), **asdict(pair)}

    @classmethod
    def from_bytes(cls, content: bytes) -> Self:
        """Parse what `to_bytes` of any version wrote. Raises PermanentError if it is not a bundle."""
        try:
            stored = json.loads(content)
            known: dict[str, Any] = {name: stored[name] for name in _TEXTS}
            for name in _CAS:
                known[name] = KeyPair(stored[name]["certificate"], stored[name]["key"])
            known[_PACKAGES] = tuple(stored.get(_PACKAGES, ()))
            known[_SETUPS] = dict(stored.get(_SETUPS, {}))
            if _ROTATION in stored:
                known |= cls._parse_rotation(stored[_ROTATION])
            return cls(**known, stored=stored, secretbox_key=stored.get(_SECRETBOX_KEY, ""))
        except (ValueError, KeyError, TypeError):
            # Not chained: the exception could quote the content.
            raise PermanentError("the cluster's secrets bundle is damaged") from None
