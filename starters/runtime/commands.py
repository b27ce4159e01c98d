"""The commands and their one-line summaries, available without importing the commands."""

from collections.abc import Iterable
from difflib import get_close_matches

import click

COMMANDS = {
    "adopt": "resume managing clusters after Temporal's database was lost",
    "apply": "apply a changed configuration file to a running cluster",
    "approve": "approve the recovery that wdrip offers for a cluster",
    "backup": "take, verify, inspect or download a cluster's backups",
    "bootstrap": "check, prepare and create a Kubernetes cluster in one command",
    "build": "build the software package that machines install",
    "certificates": "renew a cluster's certificates, or rotate its CAs and keys",
    "completion": "print the shell completion script for bash, zsh or fish",
    "config": "list the contexts, or make another one current",
    "create": "create a Kubernetes cluster",
    "delete": "delete a cluster and everything that belongs to it",
    "deploy": "write the systemd unit, Temporal's scripts and the alerts",
    "diagnose": "write an archive with a cluster's status, history and logs",
    "doctor": "check the account, the bucket and Temporal; buys nothing",
    "down": "stop the local stack and remove it with its clusters",
    "get": "list clusters and their backups, or write a kubeconfig",
    "help": "show the help of a command",
    "key": "create, save, verify and rotate the encryption key",
    "logs": "print the log of an operation that failed",
    "maintenance": "show or set a cluster's maintenance windows",
    "migrate": "take over clusters that are too old for a rollout",
    "notify": "send a test message to the receivers of notifications",
    "pause": "pause a cluster's healing and scaling for a limited time",
    "protect": "protect a cluster from deletion, or remove the protection",
    "recover": "recover a cluster from a backup",
    "release": "allow the deletion of held machines with their local data",
    "restore": "restore objects from a backup into the running cluster",
    "resume": "end a cluster's pause",
    "rollout": "move clusters to another version of wdrip, or roll back",
    "scale": "set how many masters a cluster has",
    "schema": "print the JSON Schema of wdrip's files or workflows",
    "status": "show the health of clusters and what they wait for",
    "token": "generate a value for kubeadmToken, which wdrip ignores",
    "up": "start the local stack: Temporal, the local cloud and a worker",
    "upgrade": "upgrade a cluster's Kubernetes, or roll it back",
    "version": "print the version",
    "watch": "follow the operations on a cluster until nothing is left to do",
}

SUGGESTED_COMMANDS = {
    "add": "create",
    "check": "doctor",
    "contexts": "config get-contexts",
    "describe": "status",
    "destroy": "delete",
    "dump": "diagnose",
    "edit": "apply",
    "health": "status",
    "kubeconfig": "get -r kubeconfig",
    "list": "get",
    "lock": "protect",
    "log": "logs",
    "ls": "get",
    "remove": "delete",
    "rm": "delete",
    "show": "status",
    "start": "up",
    "stop": "down",
    "suspend": "pause",
    "unpause": "resume",
    "update": "apply",
    "use": "config use-context",
}
"""Commands of other tools, and the command of wdrip to suggest instead."""


def find_similar(written: str, known: Iterable[str]) -> str:
    """Return the most similar word; empty when none is similar."""
    return next(iter(get_close_matches(written, list(known), n=1)), "")


def unknown_word_error(what: str, written: str, meant: str, context: click.Context) -> click.UsageError:
    """Return the error for an unknown command or resource. `meant` is the subcommand to suggest, if any."""
    hint = f"; did you mean `wdrip {meant}`?" if meant else ""
    return click.UsageError(f"there is no {what} `{written}`{hint}", context)
