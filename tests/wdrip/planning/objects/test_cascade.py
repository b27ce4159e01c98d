"""The cascade of a deletion is exactly what Kubernetes deleted because of it."""

from random import Random

import pytest

from tests.objects.collector import POLICIES, Collector, uid_of
from tests.objects.items import CARTS, RESOURCES, TERMINATING, item, owned_by
from tests.objects.plans import SERVED, SHOP
from wdrip.models.objects.requests import FindRequest
from wdrip.planning.objects.cascade import DependencyGraph, find_cascade
from wdrip.planning.objects.kinds import Ref, key_of
from wdrip.planning.objects.selection import resolve_selection

OWNER = item("Cart", "owner")
CHILD = item("ConfigMap", "child", metadata=owned_by(OWNER))


def ref_of(one):
    return Ref(RESOURCES[one["kind"]].name, *key_of(one))


def find(root, backup, live, events=()):
    request = FindRequest(cluster="c", resources=(f"{root['kind']}/{root['metadata']['name']}",))
    pairs = [(RESOURCES[one["kind"]], one) for one in backup]
    graph = DependencyGraph.of(resolve_selection(request, SERVED), pairs)
    return find_cascade(graph, {uid_of(root)}, {ref_of(one): one for one in live}.get, lambda: events)


def build_objects(random):
    """Return objects with up to two owners each. Secrets, which are encrypted at rest, own nothing."""
    objects = [SHOP, item("Namespace", "market"), CARTS]
    for number in range(14):
        kind = random.choice(("Cart", "Cart", "ConfigMap", "Secret", "Secret", "ClusterRole"))
        namespace = "" if kind == "ClusterRole" else random.choice(("shop", "market"))
        allowed = [one for one in objects if key_of(one)[0] in ("", namespace) and one["kind"] != "Secret"]
        owners = random.sample(allowed, random.choice((0, 1, 1, 1, 2)))
        references = [reference for owner in owners for reference in owned_by(owner)["ownerReferences"]]
        objects.append(item(kind, f"o{number}", namespace, {"ownerReferences": references}))
    return objects


@pytest.mark.parametrize("backup", ["just before the deletion", "before all deletions"])
def test_each_of_several_random_deletions_has_its_own_cascade(backup):
    largest = 0
    for seed in range(150):
        random = Random(seed)
        objects = build_objects(random)
        cluster, deletions = Collector(objects), []
        while cluster.objects and len(deletions) < 4:
            before, position = dict(cluster.objects), len(cluster.events)
            root = random.choice(list(before.values()))
            cluster.delete(
                uid_of(root), "background" if root["kind"] == "Secret" else random.choice(POLICIES)
            )
            taken = {ref_of(one) for uid, one in before.items() if uid not in cluster.objects} - {
                ref_of(root)
            }
            deletions.append((root, list(before.values()), position, taken))
        for root, state, position, taken in deletions:
            if backup == "just before the deletion":
                cascade = find(root, state, cluster.objects.values(), cluster.events[position:])
            else:
                cascade = find(root, objects, cluster.objects.values(), cluster.events)
            assert (cascade.taken, cascade.stranded, cascade.is_recorded) == (taken, set(), True), seed
            largest = max(largest, len(taken))
    assert largest >= 10


@pytest.mark.parametrize("owners", [["Cart"], [], ["ClusterRole"], ["Cart", "ClusterRole"]])
def test_the_owners_at_the_deletion_count_and_not_those_at_the_backup(owners):
    role = item("ClusterRole", "adopter")
    cluster = Collector([OWNER, CHILD, role])
    references = {one["kind"]: owned_by(one)["ownerReferences"][0] for one in (OWNER, role)}
    cluster.set_owners(uid_of(CHILD), [references[kind] for kind in owners])
    for deleted in (OWNER, role, CHILD):
        cluster.delete(uid_of(deleted))
    assert bool(find(OWNER, [OWNER, CHILD, role], [], cluster.events).taken) is (owners == ["Cart"])


def test_without_deltas_a_missing_dependent_counts_as_taken():
    cascade = find(OWNER, [OWNER, CHILD], live=[])
    assert (cascade.taken, cascade.is_recorded) == ({ref_of(CHILD)}, False)


def test_without_deltas_an_orphan_and_its_dependents_are_not_taken():
    orphan = CHILD | {"metadata": CHILD["metadata"] | {"ownerReferences": []}}
    grandchild = item("Secret", "grandchild", metadata=owned_by(CHILD))
    assert not find(OWNER, [OWNER, CHILD, grandchild], live=[orphan]).taken


def test_a_dependent_is_stranded_only_once_its_owner_is_gone():
    waiting = OWNER | {"metadata": OWNER["metadata"] | TERMINATING}
    assert not find(OWNER, [OWNER, CHILD], live=[waiting, CHILD]).taken
    assert find(OWNER, [OWNER, CHILD], live=[item("Cart", "owner"), CHILD]).stranded == {ref_of(CHILD)}


def test_an_owner_that_the_dump_of_a_namespace_lacks_keeps_its_dependent():
    references = [
        *CHILD["metadata"]["ownerReferences"],
        *owned_by(item("ClusterRole", "a"))["ownerReferences"],
    ]
    shared = item("Secret", "shared", metadata={"ownerReferences": references})
    assert not find(OWNER, [OWNER, shared], live=[]).taken


def test_naming_the_kind_too_does_not_keep_kube_system_out_of_the_cascade():
    system = item("Cart", "system", "kube-system")
    selection = resolve_selection(
        FindRequest(cluster="c", resources=("crd/carts.example.com", "carts")), SERVED
    )
    graph = DependencyGraph.of(selection, [(RESOURCES[one["kind"]], one) for one in (CARTS, OWNER, system)])
    assert find_cascade(graph, {uid_of(CARTS)}, {}.get, list).taken == {ref_of(system)}


def test_neither_the_cluster_nor_the_deltas_are_read_if_all_dependents_are_selected():
    selection = resolve_selection(FindRequest(cluster="c", namespace="shop"), SERVED)
    graph = DependencyGraph.of(selection, [(RESOURCES[one["kind"]], one) for one in (SHOP, OWNER, CHILD)])
    assert not find_cascade(graph, graph.objects, pytest.fail, pytest.fail).taken
