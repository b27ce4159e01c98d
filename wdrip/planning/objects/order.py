"""The order in which objects are created: each after those without which it would fail or run unprotected."""

from collections.abc import Iterable
from functools import partial
from itertools import groupby

from wdrip.planning.objects import kinds

_BEFORE = (
    (kinds.CRDS,),
    (kinds.NAMESPACES,),
    # Kubernetes deletes a token Secret whose ServiceAccount does not exist.
    (kinds.VOLUMES, *kinds.CLASSES, "limitranges", kinds.ACCOUNTS),
    # These two groups precede the controllers that would make empty claims and new passwords. The claims are
    # first, because other rules ask whether they get their data.
    (kinds.CLAIMS,),
    (
        kinds.SECRETS,
        kinds.CONFIG_MAPS,
        kinds.SERVICES,
        kinds.ENDPOINTS,
        kinds.ROLE_BINDINGS,
        kinds.CLUSTER_ROLES,
        kinds.CLUSTER_ROLE_BINDINGS,
        "roles.rbac.authorization.k8s.io",
        "networkpolicies.networking.k8s.io",
    ),
)
_CUSTOM, _ADOPTED, _OTHERS, _LAST = range(len(_BEFORE), len(_BEFORE) + 4)


def rank(resource: str, *, with_status: bool = True) -> int:
    """Return the resource's place in the order. Objects of one rank can be created at the same time.

    with_status: custom resources get their status back, which must happen before their operator starts.
    """
    for place, resources in enumerate(_BEFORE):
        if resource in resources:
            return place
    if with_status and kinds.is_custom(resource):
        return _CUSTOM
    if resource == kinds.REPLICA_SETS:
        return _ADOPTED
    # These would refuse the others: a new quota until it has been counted, a webhook until its pods run.
    is_last = resource in ("resourcequotas", "apiservices.apiregistration.k8s.io")
    return _LAST if is_last or resource.endswith(".admissionregistration.k8s.io") else _OTHERS


def group_by_rank(resources: Iterable[str], *, with_status: bool = True) -> list[list[str]]:
    key = partial(rank, with_status=with_status)
    return [list(group) for _, group in groupby(sorted(resources, key=key), key=key)]
