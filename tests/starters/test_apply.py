"""`wdrip apply`, `wdrip upgrade` and `wdrip get -o config`: the plan, the question and the outcome."""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from starters import apply, cli, get, protect, scale, status, upgrade
from tests.advice.follow import find_arguments
from tests.starters.changes import MODERN, Output, cluster, publish
from tests.starters.conftest import TOKEN, User
from tests.starters.errors import assert_invalid, error_line
from tests.starters.recoveries import Terminal, answer
from tests.wdrip.backup_entries import entry
from tests.wdrip.planning.change.clusters import edit
from tests.world.change_activities import NEW, OLD
from wdrip import names
from wdrip.models.backup.index import Quality
from wdrip.models.change_state.findings import PreflightFinding
from wdrip.models.reconcile.attempt import Attempt
from wdrip.planning.change.plan import plan_request, with_findings
from wdrip.planning.recovery.versions import describe_target

__all__ = ["cluster"]


def file(user: User, name: str, edits: dict[str, Any] | None = None) -> str:
    return user.cluster_file(name, lambda document: edit(document, MODERN | (edits or {})))


def test_only_a_yes_changes_the_cluster_and_its_printed_file_then_changes_nothing(
    user: User, cluster: str, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = file(user, cluster, {"backup.keep": 9})
    assert apply.main(["-f", path, "--plan"]) == 0
    shown = " ".join(capsys.readouterr().out.split())
    assert "backup.keep 4 9 a setting" in shown
    assert "note: the price is not shown: " in shown, "ECS does not have the simulated machines"
    answer(monkeypatch, "n\n")
    assert apply.main(["-f", path]) == 0
    assert user.world.index[cluster].config.backup.keep == 4

    answer(monkeypatch, "y\n")
    assert apply.main(["-f", path]) == 0
    assert user.world.index[cluster].config.backup.keep == 9

    publish(user, cluster)
    capsys.readouterr()
    assert get.main([cluster, "-o", "config"]) == 0
    printed = capsys.readouterr().out
    assert TOKEN not in printed
    Path(path).write_text(printed, encoding="utf-8")
    assert apply.main([cluster, "-f", path]) == 0
    assert capsys.readouterr().out == f"{cluster}: Nothing to change\n"


def test_a_rejected_manifest_fails_the_command_and_the_status_until_it_is_mended(
    user: User, cluster: str, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = file(user, cluster, {"addons.manifests": ["web.yaml"]})
    (user.home / "web.yaml").write_text("{apiVersion: v1, kind: Pod, metadata: {name: web}}")
    uploads = list(user.bucket.list("wdrip/transit/"))
    assert apply.main(["-f", path, "--plan"]) == 0
    assert "addons.manifests[Pod web]" in capsys.readouterr().out
    assert list(user.bucket.list("wdrip/transit/")) == uploads

    arguments = ["-f", path]
    for rejected in (["web.yaml: Pod web: invalid"], []):
        monkeypatch.setattr(user.world, "rejected_manifests", rejected)
        assert apply.main([*arguments, "--yes"]) == len(rejected)
        printed = capsys.readouterr().err
        assert ("web.yaml: Pod web: invalid" in printed) == bool(rejected)
        if rejected:
            arguments = find_arguments(printed, "wdrip apply", {"FILE": path})[1:]
        assert user.bucket.get(user.world.uploaded_manifests), "only the stage may delete them"
        publish(user, cluster)
        user.bucket.put(names.memory_key(cluster), user.world.memories[cluster].model_dump_json().encode())
        status.main([cluster, "-o", "json"])
        reasons = json.loads(capsys.readouterr().out)["reasons"]
        assert any("Pod web" in reason for reason in reasons) == bool(rejected)


def test_a_yes_to_a_plan_whose_digest_has_changed_is_refused(
    user: User, cluster: str, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    def confirm_late(*_: object, **__: object) -> bool:
        with ThreadPoolExecutor() as pool:
            return pool.submit(protect.main, [cluster]).result() == 0

    monkeypatch.setattr("sys.stdin", Terminal())
    monkeypatch.setattr("click.confirm", confirm_late)
    assert apply.main(["-f", file(user, cluster, {"iaas.instance": "ecs.c7.xlarge"})]) == 2
    assert_invalid(error_line(capsys), "premises", "has changed since the plan")
    assert user.world.index[cluster].change is None


def test_bad_requests_get_one_line_each_and_touch_nothing(user: User, cluster: str, capsys: Output) -> None:
    for arguments, field, named in (
        (["upgrade", cluster, "--kubernetes", "1.35.4"], "kubernetes.version", "downgrade"),
        (["upgrade", cluster, "--kubernetes", "1.99.0"], "kubernetes.version", "does not know"),
        (
            ["upgrade", cluster, "--kubernetes", "1.37.9"],
            "kubernetes.version",
            "--kubernetes 1.37.9 --upload",
        ),
        (["upgrade", cluster, "--back"], "--back", "nothing to roll back"),
        (["upgrade", cluster, "--stop"], "name", "no change"),
        (
            ["upgrade", cluster, "--kubernetes", "1.37", "--ignore-preflight", "x"],
            "--ignore-preflight",
            "skew",
        ),
        (["apply", cluster, "-f", file(user, "other")], "clusterid", f"not for {cluster}"),
        (["apply", "-f", file(user, "other")], "clusterid", "wdrip create"),
        (["apply", "-f", file(user, cluster, {"network.netMask": 24})], "network.netMask", "cannot change"),
    ):
        assert cli.main([*arguments, "--yes"]) == 2, arguments
        assert_invalid(error_line(capsys), field, named)
    assert user.world.index[cluster].change is None


def test_without_a_terminal_yes_is_needed_only_if_there_is_a_question(
    user: User, cluster: str, capsys: Output
) -> None:
    assert upgrade.main([cluster, "--back"]) == 2
    assert_invalid(error_line(capsys), "--back", "nothing to roll back")
    assert apply.main(["-f", file(user, cluster)]) == 0
    assert upgrade.main([cluster, "--kubernetes", "1.37.3"]) == 2
    assert_invalid(error_line(capsys), "--yes", "no terminal")
    assert user.world.index[cluster].change is None


@pytest.mark.parametrize(
    ("arguments", "field"),
    [
        ("upgrade c1", "upgrade"),
        ("upgrade c1 --back --kubernetes 1.37.3", "upgrade"),
        ("upgrade c1 --back --rehearse", "--rehearse"),
        ("upgrade c1 --kubernetes 1.37.3 --rehearse --no-rehearsal", "--rehearse"),
        ("upgrade c1 --kubernetes latest", "--kubernetes"),
        ("upgrade c1 --kubernetes 1.37.3 --plan --yes", "--plan"),
        ("apply c1", "--config"),
        ("apply --stop", "--stop"),
        ("get -o config", "--output"),
        ("get backups c1 -o config", "--output"),
    ],
)
def test_contradicting_options_are_refused_before_anything_is_read(
    arguments: str, field: str, capsys: Output
) -> None:
    assert cli.main(arguments.split()) == 2
    assert_invalid(error_line(capsys), field)


@pytest.mark.long
def test_an_upgrade_is_planned_rehearsed_and_followed_and_yes_alone_recovers_nothing(
    user: User, cluster: str, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    arguments = [cluster, "--kubernetes", "1.37"]
    assert upgrade.main([*arguments, "--plan", "-o", "json"]) == 0
    plan = json.loads(capsys.readouterr().out)
    assert (plan["kind"], plan["stages"][0]["kind"]) == ("ChangePlan", "Rehearse")

    user.world.sandboxes.rehearsal_failure = "unrecognized feature gate: Gone"
    for option in ("--rehearse", "--yes"):
        assert upgrade.main([*arguments, option]) == 1
        assert "feature gate: Gone" in capsys.readouterr().out
        assert user.world.index[cluster].software == OLD

    user.world.sandboxes.rehearsal_failure = ""
    assert upgrade.main([*arguments, "--yes"]) == 0
    assert user.world.index[cluster].software == NEW
    last = capsys.readouterr().err.splitlines()[-1]
    assert f"now runs Kubernetes {NEW.versions.kubernetes}" in last
    assert f"until {user.world.index[cluster].way_back.until:%Y-%m-%d %H:%M} UTC" in last

    versions = {"kubernetes_version": f"v{OLD.versions.kubernetes}", "etcd_version": OLD.versions.etcd}
    uid = user.world.index[cluster].uid
    user.world.store = [entry("20211002-1024", Quality.SOUND, name=cluster, cluster_uid=uid, **versions)]
    target = describe_target(user.world.index[cluster], 1)
    monkeypatch.setattr("tests.world.recovery_activities.RecoveryTarget", lambda *_: target)
    capsys.readouterr()
    assert upgrade.main([cluster, "--back", "--yes"]) == 0
    assert f"wdrip approve {cluster}" in capsys.readouterr().err
    assert user.world.index[cluster].software == NEW
    monkeypatch.setattr("starters.shared.change.import_sdks", lambda: pytest.fail("no price needs them"))
    assert upgrade.main([cluster, "--finalize", "--yes"]) == 0
    assert user.world.index[cluster].way_back is None
    assert "price" not in capsys.readouterr().out


@pytest.mark.long
def test_what_a_stage_has_left_to_the_user_is_printed_at_the_end(
    user: User, cluster: str, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    note = {"detail": "Node own did not get the settings"}
    monkeypatch.setattr("tests.world.effects.Attempt", lambda **fields: Attempt(**fields | note))
    registries = [{"host": "docker.io", "mirrors": ["https://mirror.example"]}]
    assert apply.main(["-f", file(user, cluster, {"runtime.registries": registries}), "--yes"]) == 0
    assert "stage 1 of 1: Node own did not get the settings" in capsys.readouterr().err


def test_a_failed_check_refuses_the_change_unless_it_is_ignored(
    user: User, cluster: str, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    found = PreflightFinding(check="pools", severity="Error", problem="an old image", remedy="change it")

    def plan_with_finding(record: Any, request: Any, *more: Any, **options: Any) -> Any:
        return with_findings(plan_request(record, request, *more, **options), [found], request.ignored_checks)

    monkeypatch.setattr("tests.world.change_activities.plan_request", plan_with_finding)
    arguments = [cluster, "--kubernetes", "1.37.3"]
    assert upgrade.main([*arguments, "--yes"]) == 2
    assert error_line(capsys) == "wdrip: preflight check pools: an old image; change it"
    assert user.world.index[cluster].change is None
    assert upgrade.main([*arguments, "--plan", "--ignore-preflight", "pools"]) == 0
    assert "warning: pools: an old image" in capsys.readouterr().out


def test_a_second_change_is_refused_until_the_first_is_stopped(
    user: User, cluster: str, capsys: Output
) -> None:
    path = file(user, cluster, {"iaas.instance": "ecs.c7.xlarge"})
    assert cli.main(["pause", cluster]) == 0
    assert apply.main(["-f", path, "--yes", "--no-wait"]) == 0
    assert upgrade.main([cluster, "--kubernetes", "1.37.3", "--yes"]) == 2
    assert_invalid(error_line(capsys), "name", "is running", "--stop")
    assert apply.main([cluster, "--stop"]) == 0
    assert "stop was requested" in user.world.index[cluster].change.message


@pytest.mark.long
def test_an_upgrade_prints_only_its_own_finished_steps(cluster: str, capsys: Output) -> None:
    def read_rows() -> set[tuple[str, str, str]]:
        return set(re.findall(r"】\((.*)\) \[(\w+), \S+ (\S+)", capsys.readouterr().out))

    assert scale.main([cluster, "--replicas", "2", "--wait"]) == 0
    # Only steps that name their machine are distinct: each operation may take a backup in the same second.
    scaled = {row for row in read_rows() if "i-master" in row[0]}
    assert scaled
    assert upgrade.main([cluster, "--kubernetes", NEW.versions.kubernetes, "--no-rehearsal", "--yes"]) == 0
    upgraded = read_rows()
    assert {status for _, status, _ in upgraded} == {"Done"}
    assert not scaled & upgraded
