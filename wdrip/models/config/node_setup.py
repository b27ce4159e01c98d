"""The user's own files and commands for machines: `nodeSetup` in config.yaml.

They may hold secrets, so they are never serialized with the configuration. The `wdrip` command replaces each
set-up with a revision, under which the cluster's encrypted secrets have its content.
"""

import base64
import json
import re
from collections.abc import Callable, Collection
from datetime import timedelta
from typing import Annotated, Any, Self

from pydantic import BeforeValidator, Field, SecretStr, StrictInt, model_validator

from wdrip.errors import InvalidInput
from wdrip.models.base import patterns
from wdrip.models.base.files.characters import OR_TAG, Cause, find_variable, hide_secret
from wdrip.models.base.files.shapes import FreeText, Spelling, Suspicious
from wdrip.models.base.parsing import OneOf, StoredDocument, field_error
from wdrip.models.base.times import duration_to_seconds

MAX_BYTES = 256 * 1024
"""The size limit of all set-ups together. They are decrypted for each API session, and are in each backup."""

MAX_PHASE_SECONDS = 2700
"""The time limit of all commands before the join together, and of those after it. A machine's certificate for
the join is valid for an hour, and is issued before the commands run."""

MAX_ENTRIES = 100
MAX_NAMES = 32

_ALL = "nodeSetup.all"
_NAMED = "nodeSetup.named"
_ACCOUNT = r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,31}"


def _require_text(value: object) -> object:
    if isinstance(value, dict | list):
        raise field_error(
            "must be text, but YAML reads it as keys or a list", "put it in quotes, or below `|`"
        )
    if isinstance(value, str) and re.search("[\0\ud800-\udfff]", value):
        raise field_error("has a NUL or a surrogate", "write binary data as a file with `encoding: base64`")
    return value


def _normalize_mode(text: str) -> str:
    """Rewrite `04755` and `0o644` with four digits, so that the spelling does not change the revision."""
    match = re.fullmatch("0o?([0-7]{3,4})", text)
    return match[1].zfill(4) if match else text


def _find_path_mistake(path: str) -> Cause | None:
    if path.endswith(tuple(",;，；、。")):
        return "ends with punctuation, which becomes part of the file's name", f"remove that{OR_TAG}"
    cause = find_variable(path)
    return hide_secret((cause[0], cause[1] + OR_TAG)) if cause else None


_Secret = Annotated[SecretStr, BeforeValidator(_require_text)]
_Command = Annotated[_Secret, FreeText(is_script=True)]


class SetupFile(StoredDocument):
    """A file that is written before the commands run."""

    path: Annotated[str, FreeText(is_one_word=True), Suspicious(_find_path_mistake)] = Field(
        description="Absolute path. Missing folders are created."
    )
    content: Annotated[_Secret, FreeText(unless_key="encoding")] = Field(
        description="The file's content, which is written unchanged."
    )
    encoding: Annotated[str, OneOf(("base64",))] | None = Field(
        default=None, description="Set it if `content` is binary data in base64."
    )
    permissions: Annotated[str, Spelling(_normalize_mode)] = Field(default="0644", description="In octal.")
    owner: str = Field(default="root:root", description="`user` or `user:group`, which the image must have.")

    @property
    def data(self) -> bytes:
        text = self.content.get_secret_value()
        return base64.b64decode("".join(text.split()), validate=True) if self.encoding else text.encode()

    @model_validator(mode="after")
    def _validate(self) -> Self:
        root, *parts = self.path.split("/")
        is_relative = root or not parts
        if is_relative or {"", ".", ".."} & set(parts) or not self.path.isprintable():
            raise field_error(
                "is not the absolute path of a file", "write one such as /etc/agent.conf", "path"
            )
        if not re.fullmatch("[0-7]{3,4}", self.permissions):
            raise field_error("is not a file mode in octal", "write one such as 0640", "permissions")
        if not re.fullmatch(f"{_ACCOUNT}(:{_ACCOUNT})?", self.owner):
            raise field_error("is not a user and a group", "write them as in root:adm", "owner")
        try:
            _ = self.data
        except ValueError:
            raise field_error("is not base64", "encode it, or remove `encoding`", "content") from None
        return self


def _secret_list(alias: str, description: str) -> Any:
    """Return a list field that is left out of dumps and reprs, because it may hold secrets."""
    return Field(
        default_factory=list,
        alias=alias,
        max_length=MAX_ENTRIES,
        exclude=True,
        repr=False,
        description=description,
    )


class Setup(StoredDocument):
    """Files and commands, or the revision that stands for them."""

    files: list[SetupFile] = _secret_list("files", "Written before the commands run.")
    pre_kubeadm_commands: list[_Command] = _secret_list(
        "preKubeadmCommands", "Bash scripts that run as root before the machine joins."
    )
    post_kubeadm_commands: list[_Command] = _secret_list(
        "postKubeadmCommands", "Bash scripts that run as root after the machine has joined."
    )
    revision: str = Field(
        default="",
        max_length=64,
        description="Instead of the other keys: a set-up that the cluster has, as `wdrip get NAME -o config` "
        "prints it.",
    )

    @property
    def has_content(self) -> bool:
        return bool(self.files or self.pre_kubeadm_commands or self.post_kubeadm_commands)

    @property
    def command_count(self) -> int:
        """The number of commands, counting all files as one."""
        if self.has_content:
            return bool(self.files) + len(self.pre_kubeadm_commands) + len(self.post_kubeadm_commands)
        # A revision ends with the count, so that deadlines can be computed without decrypting the set-up.
        found = re.search(r"-([0-9]+)$", self.revision)
        return int(found[1]) if found else 1

    def reveal(self) -> str:
        """Return the files and commands as plain JSON, which must be encrypted before it is stored."""
        files = [
            file.model_dump(exclude_defaults=True) | {"content": file.content.get_secret_value()}
            for file in self.files
        ]
        document = {
            "files": files,
            "preKubeadmCommands": [command.get_secret_value() for command in self.pre_kubeadm_commands],
            "postKubeadmCommands": [command.get_secret_value() for command in self.post_kubeadm_commands],
        }
        return json.dumps(document, ensure_ascii=False, sort_keys=True)

    @model_validator(mode="after")
    def _validate(self) -> Self:
        if self.revision and self.has_content:
            remedy = "remove it, and write all files and commands of this set-up"
            raise field_error("cannot be combined with files or commands", remedy, "revision")
        paths = [file.path for file in self.files]
        for index, path in enumerate(paths):
            if (first := paths.index(path)) < index:
                problem = f"is also the path of files[{first}]"
                raise field_error(problem, "remove one of the two", f"files[{index}].path")
        return self


class NodeSetup(StoredDocument):
    """Your own [files and commands](docs/reference/machines/node-setup.md) for new machines. They may hold
    secrets."""

    all: Setup | None = Field(default=None, description="For every master and worker node.")
    named: dict[str, Setup] = Field(
        default_factory=dict,
        max_length=MAX_NAMES,
        description="Set-ups by name, with the same keys as `all`. A NodePool selects one with `spec.setup`.",
    )
    timeout_seconds: Annotated[StrictInt, Field(ge=1, le=1800), BeforeValidator(duration_to_seconds)] = Field(
        default=300,
        alias="timeoutSeconds",
        description="Time limit of each command; at most 1800.",
    )

    @property
    def by_field(self) -> dict[str, Setup]:
        """Every set-up, by its path in config.yaml."""
        return self.select("") | {f"{_NAMED}.{name}": setup for name, setup in self.named.items()}

    @property
    def revisions(self) -> set[str]:
        return {setup.revision for setup in self.by_field.values()}

    @property
    def extra_time(self) -> timedelta:
        """How much longer the set-ups can make a join: at most two phases, before and after kubeadm."""
        commands = max((setup.command_count for setup in self.named.values()), default=0)
        commands += self.all.command_count if self.all else 0
        return timedelta(seconds=min(commands * self.timeout_seconds, 2 * MAX_PHASE_SECONDS))

    def select(self, name: str) -> dict[str, Setup]:
        """Return one machine's set-ups in order, by path. name: its pool's `spec.setup`, or empty."""
        selected = {_ALL: self.all, f"{_NAMED}.{name}": self.named.get(name)}
        return {field: setup for field, setup in selected.items() if setup is not None}

    def with_revisions(self, choose: Callable[[str, Setup], str]) -> Self:
        """Return a copy without secrets. `choose` returns the revision for a set-up's path and content."""

        def replace(field: str, setup: Setup) -> Setup:
            return Setup(revision=choose(field, setup)) if setup.has_content else setup

        named = {name: replace(f"{_NAMED}.{name}", setup) for name, setup in self.named.items()}
        return self.model_copy(update={"all": self.all and replace(_ALL, self.all), "named": named})

    def require_not_empty(self) -> None:
        """Raise InvalidInput if a set-up in a user's file is empty, as in the output of `--dry-run`."""
        for field, setup in self.by_field.items():
            if not setup.has_content and not setup.revision:
                raise InvalidInput(field, "has neither files nor commands", "add some, or remove it")

    def require_known(self, revisions: Collection[str]) -> None:
        """Raise InvalidInput unless every set-up has one of these revisions."""
        for field, setup in self.by_field.items():
            if not setup.revision:
                problem = (
                    "cannot be sent in a request, because anyone could read it in the workflow's history"
                )
                remedy = "use `wdrip create --config FILE` or `wdrip apply --config FILE`, which encrypt it"
                raise InvalidInput(field, problem, remedy)
            if setup.revision not in revisions:
                remedy = "write the files and commands in its place"
                raise InvalidInput(f"{field}.revision", "matches no set-up of this cluster", remedy)

    @model_validator(mode="after")
    def _validate(self) -> Self:
        if any(not re.fullmatch(patterns.DNS_LABEL, name) for name in self.named):
            remedy = "use up to 63 lower-case letters, digits and inner hyphens"
            raise field_error("has a name that a NodePool cannot refer to", remedy, "named")
        size = sum(len(setup.reveal().encode()) for setup in self.by_field.values() if setup.has_content)
        if size > MAX_BYTES:
            problem = f"has {size} bytes, and at most {MAX_BYTES} are accepted"
            raise field_error(problem, "let a command download the large files")
        return self
