"""`wdrip diagnose` against the local cloud's ECS, ROS and OSS, with machines that only answer commands."""

import base64
import gzip
import json
import tarfile
from dataclasses import replace

import pytest

from starters import create, delete, diagnose
from starters.client.logs import MAX_WORKERS, choose_machines
from tests.e2e.in_process import TOKEN
from tests.localcloud.running import wait_until
from tests.starters.errors import assert_invalid, error_line
from wdrip import names
from wdrip.clients.ecs import Instance
from wdrip.models.reconcile.memory import Memory
from wdrip.security import pki
from wdrip.security.redaction import redact, redact_document

KEY = pki.new_ca("leaked").key


def answer(log):
    return 0, f"wdrip-log {base64.b64encode(gzip.compress(log.encode())).decode()}\n"


def read_archive(path):
    with tarfile.open(path) as archive:
        return {
            member.name.partition("/")[2]: archive.extractfile(member).read().decode() for member in archive
        }


@pytest.mark.long
def test_archive_has_what_can_be_read_without_secrets_and_names_the_rest(
    stage, name, tmp_path, capsys, monkeypatch
):
    """The create hangs on its first machine, so there is no API server."""
    stage.runtime.endless |= {"install-package"}
    assert create.main(["--config", stage.cluster_file(name)]) == 0
    assert wait_until(lambda: bool(stage.commands(name, "install-package")), 90)
    stage.runtime.failing |= {
        "kubelet": answer(f"joining with {TOKEN}\n{KEY}\nnode not found\n"),
        "etcd": (127, "gzip: command not found"),
    }
    target = tmp_path / "whole.tar.gz"
    capsys.readouterr()
    assert diagnose.main([name, "-w", str(target), "--machine", "i-other"]) == 2
    assert_invalid(error_line(capsys), "--machine", "i-other")
    assert diagnose.main(["no-such-cluster", "-w", str(target)]) == 2
    assert not target.exists()

    assert diagnose.main([name, "-w", str(target)]) == 0
    files = read_archive(target)
    assert target.stat().st_mode & 0o777 == 0o600
    (machine,) = (listed["instance_id"] for listed in json.loads(files["machines.json"]))
    assert files[f"machines/{machine}/kubelet.log"].split() == [
        *("joining", "with", "[hidden]", "[hidden]", "node", "not", "found")
    ]
    assert f"{machine} (etcd): the command ended as Failed: gzip: command not found" in files["README.txt"]
    assert "gzip: command not found" in capsys.readouterr().err
    assert "Creating" in files["status.txt"]
    assert json.loads(files["stack/events.json"])[0]["status"] == "CREATE_IN_PROGRESS"
    assert [path for path, text in files.items() if TOKEN in text] == []

    stage.configure("temporal", "tls", to={"serverCaFile": str(tmp_path / "missing.pem")})
    stage.cloud.admin.add_fault("ros", "ListStackEvents", "error", code="Forbidden.RAM", status=403)
    stage.cloud.admin.add_fault("ecs", "RunCommand", "error", code="Forbidden.RAM", status=403)
    assert diagnose.main([name, "-w", str(tmp_path / "partial.tar.gz")]) == 0
    files = read_archive(tmp_path / "partial.tar.gz")
    assert files["README.txt"].count("Forbidden.RAM") == 2
    assert {"status.txt", "cluster.json", "history.json", "stack/stack.json"} <= files.keys()

    stage.reset()
    stage.runtime.endless |= {"etcd"}
    monkeypatch.setattr("starters.client.logs._END_SECONDS", 3)
    assert diagnose.main([name, "-w", str(tmp_path / "hung.tar.gz")]) == 0
    assert "(etcd): the command did not end in time" in read_archive(tmp_path / "hung.tar.gz")["README.txt"]
    assert delete.main([name, "--yes", "--force", "--wait"]) == 0


@pytest.mark.parametrize("path", ["-", "", "exists", ".", "no/folder/a.tar.gz", "exists/a.tar.gz"])
def test_file_that_cannot_be_created_is_rejected_before_anything_is_read(path, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("WDRIP_CONFIG", str(tmp_path / "missing"))
    (tmp_path / "exists").write_text("mine")
    assert diagnose.main(["prod", "-w", path]) == 2
    assert_invalid(error_line(capsys), "--write")
    assert {file.name: file.read_text() for file in tmp_path.iterdir()} == {"exists": "mine"}


def test_all_masters_and_the_unhealthy_workers_of_a_large_cluster_are_read():
    worker = Instance("", "", "Running", "", "", "", "", "", {names.TAG_ROLE: names.ROLE_WORKER}, None)
    machines = [replace(worker, instance_id=f"i-{number}") for number in range(100)]
    machines.append(replace(worker, instance_id="i-master", tags={names.TAG_ROLE: names.ROLE_MASTER}))
    memory = Memory(first_seen={"unready/i-77": "2026-01-01T00:00:00Z"})
    chosen = [machine.instance_id for machine in choose_machines(machines, memory)]
    assert (chosen[:2], len(chosen)) == (["i-master", "i-77"], 1 + MAX_WORKERS)


@pytest.mark.parametrize("prefix", ["", "2026-01-01T00:00:00Z stderr F "])
def test_key_whose_beginning_was_cut_off_is_hidden_in_the_middle_of_a_log(prefix):
    cut = "".join(f"{prefix}{line}\n" for line in KEY.splitlines()[2:])
    assert (
        redact(f"--- tail -n 60 /var/log/a.log\n{cut}next\n")
        == "--- tail -n 60 /var/log/a.log\n[hidden]\nnext\n"
    )


def test_document_loses_its_secrets_and_stays_a_document():
    document = {
        "args": {"oidc-client-secret": "two words", "v": "2"},
        "encryptSecrets": True,
        "notes": [TOKEN],
    }
    assert redact_document(document) == {
        "args": {"oidc-client-secret": "[hidden]", "v": "2"},
        "encryptSecrets": True,
        "notes": ["[hidden]"],
    }
