"""Accounts and their access keys. The main account's own key pair is generated at first start."""

import base64
import json
import secrets
import string
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

from pydantic import BaseModel, ConfigDict, Field, TypeAdapter

from localcloud.core.config import Config
from localcloud.core.private_files import write_private
from localcloud.core.store import Store

_ALPHABET = string.ascii_letters + string.digits
_KEYS, _STATE = "access-key", "account"
# After this long, an expired token is unknown instead of expired.
_REMEMBER_EXPIRED = timedelta(days=1)


@dataclass(frozen=True)
class Account:
    """An account, as one of its access keys acts in it.

    principal: `root`, `user/NAME` or `assumed-role/ROLE/SESSION`.
    policy: what the key may do; None for the account's own key.
    """

    id: str
    access_key_id: str
    access_key_secret: str = field(repr=False)
    principal: str = "root"
    policy: dict[str, Any] | None = None
    security_token: str = field(default="", repr=False)
    expires: datetime | None = None

    def has_expired(self, now: datetime) -> bool:
        return self.expires is not None and now >= self.expires


_ACCOUNT = TypeAdapter(Account)


class AccountState(BaseModel):
    """What the main account may do, whichever key calls.

    locked: it owes money, so it can buy and start nothing, and OSS refuses it.
    verified: it has passed the real-name authentication, without which it gets no machine.
    max_vcpus: the quota of pay-as-you-go machines. max_daily_commands: is reported, but not enforced.
    max_spot_vcpus: the quota of spot instances. spot_price_per_vcpu, spot_sold_out: their market.
    public_oss_forbidden: it is new to OSS, and may not use the default public domain in the mainland.
    oss_domains: buckets by the custom domain that is bound to them.
    bucket_policies: by bucket; only their Deny statements count, and for every caller.
    token_characters: the length of the security tokens that STS issues.
    key_pairs: their names. resource_groups: their ids. kms_keys: the state of each key, e.g. `Enabled`.
    """

    model_config = ConfigDict(extra="forbid", frozen=True)

    locked: bool = False
    verified: bool = True
    max_vcpus: int = 10_000
    max_spot_vcpus: int = 10_000
    spot_price_per_vcpu: float = 0.04
    spot_sold_out: bool = False
    max_daily_commands: int = 500_000
    public_oss_forbidden: bool = False
    oss_domains: dict[str, str] = Field(default_factory=dict)
    bucket_policies: dict[str, dict[str, Any]] = Field(default_factory=dict)
    token_characters: int = Field(default=800, ge=16)
    key_pairs: tuple[str, ...] = ()
    resource_groups: tuple[str, ...] = ()
    kms_keys: dict[str, str] = Field(default_factory=dict)


class Accounts:
    def __init__(self, main: Account, others: Iterable[Account], store: Store) -> None:
        self.main = main
        self._store = store
        issued = map(_ACCOUNT.validate_python, store.list(_KEYS))
        self._by_key = {account.access_key_id: account for account in (main, *others, *issued)}
        self.state = AccountState.model_validate(store.get(_STATE, main.id) or {})

    def set_state(self, state: AccountState) -> None:
        self._store.put(_STATE, self.main.id, state.model_dump())
        self.state = state

    def issue(
        self, principal: str, policy: dict[str, Any], now: datetime, lifetime: timedelta | None = None
    ) -> Account:
        """Issue a key of the main account. With a `lifetime` it is temporary, and has a security token."""
        for old in [key for key in self._by_key.values() if key.has_expired(now - _REMEMBER_EXPIRED)]:
            self.revoke(old.access_key_id)
        key_id, token, expires = "LTAI" + _random_text(20), "", None
        if lifetime is not None:
            length = self.state.token_characters
            key_id, expires = "STS." + _random_text(25), (now + lifetime).replace(microsecond=0)
            token = ("CAIS" + base64.b64encode(secrets.token_bytes(length)).decode())[:length]
        key = Account(self.main.id, key_id, _random_text(30), principal, policy, token, expires)
        self._store.put(_KEYS, key_id, _ACCOUNT.dump_python(key, mode="json"))
        self._by_key[key_id] = key
        return key

    def revoke(self, access_key_id: str) -> None:
        self._store.delete(_KEYS, access_key_id)
        self._by_key.pop(access_key_id, None)

    def find(self, access_key_id: str) -> Account | None:
        return self._by_key.get(access_key_id)


def load_accounts(state_dir: Path, config: Config, store: Store) -> Accounts:
    """Load the configured accounts, and the main one from `credentials.json` (created with mode 0600)."""
    more = [
        Account(account.account_id, account.access_key_id, account.access_key_secret)
        for account in config.accounts
    ]
    return Accounts(_main_account(state_dir / "credentials.json", config.account_id), more, store)


def _main_account(path: Path, account_id: str) -> Account:
    if not path.exists():
        # In the form of the real ones: `LTAI` + 20 characters, a secret of 30.
        generated = {
            "accessKeyId": "LTAI" + _random_text(20),
            "accessKeySecret": _random_text(30),
            "accountId": account_id,
        }
        write_private(path, json.dumps(generated, indent=2) + "\n")
    stored = json.loads(path.read_text(encoding="utf-8"))
    return Account(stored["accountId"], stored["accessKeyId"], stored["accessKeySecret"])


def _random_text(length: int) -> str:
    return "".join(secrets.choice(_ALPHABET) for _ in range(length))
