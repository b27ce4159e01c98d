"""The commands of docs/operations/encryption-key.md, run as they are written there.

OSS, Temporal, the commands and the start of the worker are real. Machines and activities are simulated, and a
process with the image's environment stands in for `docker compose up`.
"""

import base64
import re
import shlex
import shutil
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest
import yaml

from starters import cli
from tests.deploy.image import worker_environment
from tests.starters.conftest import TOKEN, Backend, Person
from tests.starters.key.team import ROOT, Team
from tests.world.world import World
from wdrip import names
from wdrip.clients.keys.index import key_reminders
from wdrip.security.bundle import SecretsBundle

PAGE = (ROOT / "docs/operations/encryption-key.md").read_text(encoding="utf-8")


def commands(heading):
    section = PAGE.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    lines = "".join(re.findall(r"```bash\n(.*?)```", section, re.DOTALL)).splitlines()
    assert lines, heading
    return [shlex.split(line, comments=True) for line in lines]


def run(words):
    words = [str(Path(word).expanduser()) if word.startswith("~") else word for word in words]
    code = cli.main(words[1:]) if words[0] == "wdrip" else subprocess.run(words, check=False).returncode
    assert code == 0, words


def log_in(team, monkeypatch):
    team.home.mkdir(exist_ok=True)
    monkeypatch.chdir(team.home)
    monkeypatch.setenv("HOME", str(team.home))
    monkeypatch.setenv("TEMPORAL_ADDRESS", team.address)


@pytest.mark.timeout(400)
def test_clusters_are_managed_again_after_the_workers_machine_and_temporal_were_lost(
    cloud, tmp_path, monkeypatch, capsys
):
    for variable in ("WDRIP_CONFIG", "WDRIP_CONTEXT", "TEMPORAL_NAMESPACE"):
        monkeypatch.delenv(variable, raising=False)
    # The real worker polls the usual queue, and so gets no task that needs machines.
    monkeypatch.setattr(names, "TASK_QUEUE", "wdrip-simulated")
    world, safe, bundle = World(), tmp_path / "safe", SecretsBundle.new(TOKEN)

    with Backend() as temporal, temporal.worker(names.TASK_QUEUE, world):
        lost = Team.new(tmp_path / "lost", cloud, temporal.address)
        config = yaml.safe_load(lost.config.read_text(encoding="utf-8"))
        del config["providers"][0]["provider"]["value"]["encryptionKeyFile"]
        lost.config.write_text(yaml.safe_dump(config), encoding="utf-8")
        log_in(lost, monkeypatch)
        for words in commands("Create and save the key"):
            run(words)
        assert key_reminders(lost.bucket) == []
        safe.mkdir()
        shutil.copy(lost.config, safe)
        shutil.move("wdrip-index.key", safe)
        user = Person(lost.home, lost.config, world)
        user.upload_package()
        run(["wdrip", "create", "--config", user.cluster_file("prod"), "--wait"])
        lost.bucket.put(
            names.cluster_key("prod"), world.index["prod"].model_dump_json(by_alias=True).encode()
        )
        lost.bucket.put(names.secrets_key("prod"), lost.sealed("prod", bundle.to_bytes()))
        lost.add_backup("prod", copied=True)
    shutil.rmtree(lost.home)

    world.installation = "default at new.test:7233"
    with Backend() as temporal, ExitStack() as running:
        new = Team(tmp_path / "new", cloud, temporal.address, lost.bucket_name)
        log_in(new, monkeypatch)
        shutil.copytree(safe, "saved")
        capsys.readouterr()
        for words in commands("Losing the worker's machine and Temporal"):
            if "compose" not in words:
                run(words)
                continue
            environment = worker_environment(new.home) | {"TEMPORAL_ADDRESS": new.address}
            running.enter_context(new.worker(**environment)).line_with(" ready: task queue")
            running.enter_context(temporal.worker(names.TASK_QUEUE, world))

    said = capsys.readouterr().out
    assert "decrypts everything: 1 cluster, 1 backup and 1 second copy" in said
    assert re.search(r"^prod .* Running$", said, re.MULTILINE)
    assert [owner.installation for owner in world.owners.values()] == [world.installation]
    (cluster,) = yaml.safe_load(Path("prod.kubeconfig").read_text(encoding="utf-8"))["clusters"]
    authority = base64.b64decode(cluster["cluster"]["certificate-authority-data"]).decode()
    assert authority == bundle.cluster_ca.certificate


def test_the_rotation_of_the_page_ends_with_a_verified_copy(team: Team, monkeypatch):
    old = team.fill().keys.id
    monkeypatch.chdir(team.home)
    for words in commands("Rotate the key"):
        run(words)
    assert team.fingerprints() == {team.keys.id} != {old}
    assert key_reminders(team.bucket) == []
