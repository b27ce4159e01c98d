"""Accounts and their access keys. The first account's key pair is generated at first start."""

import json
import secrets
import string
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

from localcloud.core.config import Config
from localcloud.core.private_files import write_private

_ALPHABET = string.ascii_letters + string.digits


@dataclass(frozen=True)
class Account:
    id: str
    access_key_id: str
    access_key_secret: str = field(repr=False)


class Accounts:
    def __init__(self, accounts: Iterable[Account]) -> None:
        self._by_key = {account.access_key_id: account for account in accounts}

    def find(self, access_key_id: str) -> Account | None:
        return self._by_key.get(access_key_id)


def load_accounts(state_dir: Path, config: Config) -> Accounts:
    """Load the configured accounts, and the main one from `credentials.json` (created with mode 0600)."""
    more = [
        Account(account.account_id, account.access_key_id, account.access_key_secret)
        for account in config.accounts
    ]
    return Accounts([_main_account(state_dir / "credentials.json", config.account_id), *more])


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
