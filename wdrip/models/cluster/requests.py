"""Inputs and results of the `Cluster` workflow's updates. They carry references, never secrets."""

import json
from collections.abc import Iterator, Mapping
from typing import Annotated, Any

from pydantic import BaseModel, BeforeValidator, ConfigDict, Field, PlainSerializer

from wdrip.errors import InvalidInput
from wdrip.models.base.defaults import dump_named
from wdrip.models.base.parsing import validate_as_user_input
from wdrip.models.base.text import Text
from wdrip.models.cluster.record import Notes
from wdrip.models.cluster.reference import ClusterContext, ClusterRef
from wdrip.models.config.cluster import ClusterConfig

MAX_MANIFESTS_BYTES = 400_000
"""The size limit of `CreateRequest.manifests` as JSON. Temporal warns about payloads above 512 KiB."""


class CreateRequest(ClusterContext):
    """Input of the `create` update."""

    model_config = ConfigDict(hide_input_in_errors=True)

    # Only what the user wrote is sent. The worker checks it as a file, in which some keys exclude others.
    config: Annotated[
        ClusterConfig, BeforeValidator(validate_as_user_input(ClusterConfig)), PlainSerializer(dump_named)
    ]
    """The cluster's configuration without the kubeadm token."""
    provider: str
    """A provider key, e.g. `alibaba.dev`. The worker's configuration must give it the same region and
    bucket."""
    token_reference: str | None = None
    """Bucket key of the kubeadm token that wdrip 0.6.0 uploaded. It is deleted unread."""
    manifests_reference: str | None = None
    """Bucket key of the user's encrypted manifests."""
    manifests: list[dict[str, Any]] = Field(default_factory=list)
    """Kubernetes objects to apply once, for callers that cannot upload encrypted manifests. They enter the
    workflow's history, so Secrets are rejected."""
    setup_reference: str | None = None
    """Bucket key of the encrypted content of the new revisions in `nodeSetup`."""
    keep_on_failure: bool = False
    """Preserve the resources of a failed or cancelled create for inspection. They continue to cost money."""
    requested_by: Text = ""


class DeleteRequest(ClusterRef):
    """Input of the `delete` update."""

    force: bool = False
    """Delete the cluster even if it is still being created."""
    delete_backups: bool = False
    """By default the backups are retained, because nothing else can bring the cluster back."""
    delete_local_volumes: bool = False
    """Consent to the loss of local data. Without it, a cluster that has or may have any is not deleted."""
    premises: Text = ""
    """Limits that consent to the data with this digest, from `read_local_data`. If it is empty, the consent
    covers any data."""
    requested_by: Text = ""


class ScaleRequest(ClusterRef):
    """Input of the `scale` update."""

    target: int
    """The desired number of masters."""
    requested_by: Text = ""


class StopRequest(ClusterRef):
    """Input of the `stop_change` update."""

    requested_by: Text = ""


class AdoptRequest(ClusterRef):
    """Input of the `adopt` update, which starts to manage an unmanaged cluster."""

    take_over: bool = False
    """Adopt the cluster even if another installation of wdrip manages it."""
    requested_by: Text = ""


class Accepted(BaseModel):
    """Result of an accepted update."""

    cluster: str
    operation: str
    notes: Notes = Field(default_factory=list)


def find_bad_manifest(request: CreateRequest) -> InvalidInput | None:
    """Return why the request's inline manifests are rejected; None if they are accepted."""
    if request.manifests and request.manifests_reference:
        return InvalidInput("manifests", "cannot be combined with manifests_reference", "leave one out")
    if (size := len(json.dumps(request.manifests))) > MAX_MANIFESTS_BYTES:
        problem = f"has {size} bytes, and at most {MAX_MANIFESTS_BYTES} are accepted"
        return InvalidInput(
            "manifests", problem, "send only a GitOps tool's manifests, and let the tool apply the rest"
        )
    for number, content in enumerate(request.manifests):
        field = f"manifests[{number}]"
        if missing := _find_missing_field(content):
            return InvalidInput(field, f"has no {missing}", "send one Kubernetes object in each item")
        if "items" in content and content["kind"].endswith("List"):
            return InvalidInput(field, "is a list", "send one Kubernetes object in each item")
        if (content["apiVersion"], content["kind"]) == ("v1", "Secret"):
            problem = "is a Secret, which anyone could read in the workflow's history"
            remedy = "apply it afterwards, or list it in addons.manifests for `wdrip create --config FILE`"
            return InvalidInput(field, problem, remedy)
    return None


def _find_missing_field(content: Mapping[str, Any]) -> str:
    metadata = content.get("metadata")
    fields = {
        "apiVersion": content.get("apiVersion"),
        "kind": content.get("kind"),
        "metadata.name": metadata.get("name") if isinstance(metadata, dict) else None,
    }
    return next((name for name, value in fields.items() if not isinstance(value, str) or not value), "")


def describe_ignored(request: CreateRequest) -> Iterator[str]:
    """Yield a note for each key of the configuration that only `wdrip create` can act on."""
    if request.config.token() is not None:
        yield "kubernetes.kubeadmToken is not used, because machines join without a token; leave it out"
    if request.config.addons.manifests and not request.manifests_reference:
        yield (
            "the files of addons.manifests are not applied, because only `wdrip create` can read them; send "
            "their objects as `manifests`"
        )
