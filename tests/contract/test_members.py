"""Importable names keep their members and parameters, and the names of 0.3.0 reach today's values."""

import inspect
import runpy
from datetime import UTC, datetime, timedelta
from unittest.mock import Mock, create_autospec

import pytest
from wdrip.models.cluster_ref import ClusterRef
from wdrip.models.kept_objects import KeptObject, KeptObjects
from wdrip.models.manifests import read_manifests
from wdrip.models.workload import PoolOutlook

from tests.contract.members import find_break
from tests.contract.releases import read_lines, releases_with
from wdrip.models import cluster_refs, kept_objects
from wdrip.models.base.renamed import alias_parameters
from wdrip.models.deployment import Deployment
from wdrip.models.observation import Observed
from worker import ConfiguredClients
from workflows.common.child_progress import ReportingTracker
from workflows.common.progress import StepInfo

NOW = datetime(2026, 3, 1, tzinfo=UTC)


def test_released_members_and_parameters_are_still_there():
    lines = {line for release in releases_with("members.txt") for line in read_lines(release / "members.txt")}
    broken = {line: problem for line in lines if (problem := find_break(line))}
    # It is a method in 0.3.0 and a property in 0.4.0, and cannot be both.
    assert broken.pop("workflows.common.child_progress:ReportingTracker.running_step()")
    assert not broken, "\n".join(f"{line}: {problem}" for line, problem in sorted(broken.items()))


@pytest.mark.parametrize(
    ("line", "problem"),
    [
        ("text:some(names)", ""),
        ("text:several(names)", "is gone"),
        ("text:some(names, least=)", "does not accept least"),
        ("text:some(most, names)", "takes its arguments in another order"),
        ("text:some(names=)", "requires names"),
        ("text:some(names) async", "has gained or lost `async`"),
        ("deployment:Deployment.age", "is gone"),
        ("deployment:Deployment.version", "has become a method"),
        ("kept_objects:KeptObject(*, name)", "requires spec"),
    ],
)
def test_each_kind_of_break_is_noticed(line, problem):
    assert find_break(f"wdrip.models.{line}") == problem


def test_rejection_names_the_missing_or_different_field():
    kept = ClusterRef(uid="one", provider="dev")
    assert cluster_refs.rejection("prod", asked=kept, kept=kept) is None
    assert cluster_refs.rejection("prod", ClusterRef(uid="one"), kept).field == "provider"
    assert cluster_refs.rejection("prod", ClusterRef(uid="two", provider="dev"), kept).field == "uid"
    assert "wdrip get -n prod" in cluster_refs.how_to_read_uid("prod")


def test_former_field_names_are_read_and_written():
    deployment = Deployment(spread=False)
    assert (deployment.spread, deployment.propagated) == (False, False)
    outlook = PoolOutlook(measured={"cpu": 2}, scale={"desired": 1, "reason": "", "in_vain": ["pod"]})
    observed = Observed(observation={"at": NOW, "api": "healthy", "heard": ["i-1"]}, outlooks={"a": outlook})
    assert observed.observation.heard == observed.observation.responding_masters == ("i-1",)
    assert observed.pools["a"].allocatable == {"cpu": 2}
    assert observed.outlooks["a"].scale.unhelped_pods == ("pod",)
    assert observed.observation.model_copy(update={"bucket_answers": False}).bucket_reachable is False


def test_former_methods_of_models_work():
    pool = {"metadata": {"name": "a"}, "spec": {"infra": {"desiredCapacity": 2}}}
    masters = {"metadata": {"name": "masters"}, "spec": {"replicas": 3}}
    empty = KeptObjects.of("uid", NOW, masters, [], definitions={"crd": "1"})
    completed = empty.completed(ending=[KeptObject.of(found=pool)])
    assert (completed.desired, completed.definitions) == ({"a": 2}, {"crd": "1"})
    assert completed.followed_by(new=empty).desired == {}
    (manifest,) = read_manifests("field", "a.yaml", "{apiVersion: v1, kind: Namespace, metadata: {name: b}}")
    assert manifest.in_words == "a.yaml: Namespace b"


def test_former_methods_of_the_tracker_work(monkeypatch):
    monkeypatch.setattr(ReportingTracker, "_publish", Mock())
    first, second, third = (StepInfo(name, name, "it", timedelta(minutes=1)) for name in "abc")
    tracker = ReportingTracker(plans=(third,))
    tracker.lay_out(plans=[first, second])
    tracker.add(plans=[third])
    tracker.keep_last(count=2)
    assert tracker.progress.steps == [second.blank(), third.blank()]
    tracker.progress.steps[1].detail = "cancelled"
    assert tracker.broken_step() == "c"


async def test_parameter_is_passed_by_either_name_but_not_by_both():
    @alias_parameters(old="new")
    async def subtract(new, other):
        return new - other

    assert inspect.iscoroutinefunction(subtract)
    assert await subtract(old=3, other=1) == await subtract(new=3, other=1) == await subtract(3, 1) == 2
    with pytest.raises(TypeError, match="both"):
        await subtract(old=1, new=2, other=3)


def test_signature_shows_the_former_name_to_a_mock():
    clients = create_autospec(ConfiguredClients, instance=True)
    clients.second_bucket(key="dev", place=None)
    with pytest.raises(TypeError):
        clients.second_bucket(key="dev", where=None)


def test_running_a_module_again_as_the_sandbox_does_adds_no_second_wrapper():
    before = KeptObject.of.__func__
    runpy.run_path(kept_objects.__file__)
    assert KeptObject.of.__func__ is before
