"""Validates a create request against the cloud, before anything is created."""

from datetime import UTC, datetime, timedelta

from temporalio import activity

from activities.create.checklist import Candidate, require_all
from activities.store.node_setups import read_uploaded_setups
from activities.support.clients import ActivityGroup
from activities.tasks import ValidationResult
from wdrip.errors import InvalidInput, UnreachableError
from wdrip.models.cluster.requests import CreateRequest
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.mistakes import require_no_new_mistakes
from wdrip.models.config.provider import Provider
from wdrip.planning.change.differences import with_safe_defaults
from wdrip.planning.create.safe_defaults import describe_obstacles, describe_plain_disks
from wdrip.planning.create.worker_count import require_no_workers
from wdrip.store.keys.wrapped import ensure_copied_key
from wdrip.store.public_access import require_private, require_private_copies
from wdrip.store.second_copies import require_second_bucket

UNREACHABLE_TIMEOUT = timedelta(seconds=5)
"""How long to retry an unreachable cloud. Short, because a user is waiting and nothing exists yet."""

MAX_CONFIG_CHARACTERS = 30_500
"""Maximum size of a configuration as JSON. It is part of the workflow's state, whose size is limited."""


class Validation(ActivityGroup):
    @activity.defn(no_thread_cancel_exception=True)
    def validate_cluster(self, request: CreateRequest) -> ValidationResult:
        """Check the credentials and the bucket, and run `CREATE_CHECKS`.

        Creates a private bucket, the encryption key and its wrapped copy if they are missing.
        Raises InvalidInput.
        """
        try:
            return self._validate(request)
        except UnreachableError as error:
            if datetime.now(UTC) - activity.info().scheduled_time < UNREACHABLE_TIMEOUT:
                raise
            raise error.refusal() from error

    def _validate(self, request: CreateRequest) -> ValidationResult:
        config, provider = request.config, self._clients.provider(request.provider)
        _require_same_provider(request, provider)
        require_size(config)
        require_no_new_mistakes(config)
        require_no_workers(config)
        bucket = self._clients.bucket(request.provider)
        bucket.ensure()
        notes = [*require_private(bucket, provider.region), *require_private_copies(provider, config.backup)]
        setups = read_uploaded_setups(self._clients, request.provider, request.setup_reference)
        config.node_setup.require_known(setups)
        candidate = Candidate(config, provider, self._clients)
        notes += require_all(candidate)
        choice = candidate.software
        require_second_bucket(provider, config.backup)
        ensure_copied_key(provider, candidate.bucket)
        config = with_safe_defaults(config, choice.package, is_new=True)
        notes += [*describe_obstacles(config, choice.package), *describe_plain_disks(config)]
        return ValidationResult(
            config=config,
            asked=choice.asked,
            actual=choice.actual,
            package=choice.package.name,
            software=choice.package,
            image=candidate.image_id if candidate.image_id != config.iaas.image else "",
            # Continuous backup is on by default. Off is stored as None, which is how older records read.
            continuous_backup=None if config.backup.continuous is False else True,
            notes=notes,
        )


def _require_same_provider(request: CreateRequest, provider: Provider) -> None:
    """Raise InvalidInput if the client and the worker have different regions or buckets for the provider."""
    for field, requested, configured in (
        ("region", request.region, provider.region),
        ("bucketName", request.bucket, provider.bucket),
    ):
        if requested and requested != configured:
            raise InvalidInput(
                field,
                f"of provider {provider.key} is {requested} in the request, "
                f"{configured} in the worker's configuration",
                "choose the intended context, or set the same value in both configurations",
            )


def require_size(config: ClusterConfig) -> None:
    """Raise InvalidInput if the configuration is too large for the workflow's state."""
    size = len(config.model_dump_json())
    if size > MAX_CONFIG_CHARACTERS:
        raise InvalidInput(
            "config",
            f"has {size} characters, and at most {MAX_CONFIG_CHARACTERS} are accepted",
            "shorten its longest texts, e.g. `kubernetes.oidc.ca` to the one certificate that is needed",
        )
