"""Tells the mistakes that a cluster already has from those that its file would add."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any

from starters.client.node_setup import separate_setups
from starters.client.session import find_record, load_config, open_bucket
from wdrip.errors import InvalidInput
from wdrip.models.base.files.typed import Location
from wdrip.models.base.parsing import Mistake, reject_mistakes
from wdrip.models.config.cluster import ClusterConfig
from wdrip.planning.create.worker_count import require_no_workers


def reject_new_mistakes(
    config: ClusterConfig, mistakes: Sequence[Mistake], policy_mistakes: Sequence[Mistake]
) -> None:
    """Raise InvalidInput for the mistakes in values that the file changes.

    An earlier release may have stored a mistake, and correcting it can replace machines or be impossible.
    policy_mistakes: those in the file that `kubernetes.auditPolicyFile` names.
    """
    provider = load_config().provider()
    record = find_record(open_bucket(provider), config.clusterid)
    if record is not None:
        # An unchanged set-up gets the revision that the record has. If one is invalid, it counts as changed.
        with suppress(InvalidInput):
            config, _ = separate_setups(provider, config, record)
    written = config.model_dump(mode="json")
    stored = record.config.model_dump(mode="json") if record else {}

    def is_new(location: Location) -> bool:
        if location[0] == "nodeSetup":
            location = (*location[: 3 if location[1] == "named" else 2], "revision")
        # An item may have moved in its list.
        anywhere = [None if isinstance(part, int) else part for part in location]
        present = list(_find_values(stored, anywhere))
        return not any(value in present for value in _find_values(written, location))

    policy = ("kubernetes", "auditPolicy")
    reject_mistakes(
        [
            *(mistake for mistake in mistakes if is_new(mistake.location)),
            *(mistake for mistake in policy_mistakes if is_new((*policy, *mistake.location))),
        ]
    )
    if is_new(("iaas", "workerCount")):
        require_no_workers(config)


def _find_values(document: Any, location: Sequence[str | int | None]) -> Iterator[Any]:
    """Yield the values at a location, in which None stands for every item of a list."""
    if not location:
        yield document
    elif isinstance(document, list):
        for index, item in enumerate(document):
            if location[0] in (None, index):
                yield from _find_values(item, location[1:])
    elif isinstance(document, dict) and location[0] in document:
        yield from _find_values(document[location[0]], location[1:])
