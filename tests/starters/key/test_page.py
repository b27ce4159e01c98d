"""The commands of docs/reference/backup/encryption-key.md, run as they are written there.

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
from tests.starters.conftest import TOKEN, Backend, User
from tests.starters.key.team import ROOT, Team
from tests.world.world import World
from wdrip import names
from wdrip.security.bundle import SecretsBundle
from wdrip.store.keys.index import key_reminders

pytestmark = pytest.mark.long

PAGE = (ROOT / "docs/reference/backup/encryption-key.md").read_text(encoding="utf-8")


def commands(heading):
    section = PAGE.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    lines = "".join(re.findall(r"```bash\n(.*?)```", section, re.DOTALL)).splitlines()
    assert lines, heading
    return [shlex.split(line, comments=True) for line in lines]


def run(arguments):
    arguments = [str(Path(word).expanduser()) if word.startswith("~") else word for word in arguments]
    code = (
        cli.main(arguments[1:])
        if arguments[0] == "wdrip"
        else subprocess.run(arguments, check=False).returncode
    )
    assert code == 0, arguments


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
        for arguments in commands("Create and save the key"):
            run(arguments)
        assert key_reminders(lost.bucket) == []
        safe.mkdir()
        shutil.copy(lost.config, safe)
        Path("wdrip-index.key").unlink()
        user = User(lost.home, lost.config, world, temporal)
        user.upload_package()
        run(["wdrip", "create", "--config", user.cluster_file("prod"), "--wait"])
        lost.bucket.put(
            names.cluster_key("prod"), world.index["prod"].model_dump_json(by_alias=True).encode()
        )
        lost.bucket.put(names.secrets_key("prod"), lost.encrypt("prod", bundle.to_bytes()))
        lost.add_backup("prod", copied=True)
        lost.check_keys()
    shutil.rmtree(lost.home)

    world.installation = "default at new.test:7233"
    with Backend() as temporal, ExitStack() as running:
        new = Team(tmp_path / "new", cloud, temporal.address, lost.bucket_name)
        log_in(new, monkeypatch)
        shutil.copytree(safe, "saved")
        capsys.readouterr()
        for arguments in commands("Losing the worker's machine and Temporal"):
            if "compose" not in arguments:
                run(arguments)
                continue
            environment = worker_environment(new.home) | {"TEMPORAL_ADDRESS": new.address}
            running.enter_context(new.worker(**environment)).line_with(" ready: task queue")
            running.enter_context(temporal.worker(names.TASK_QUEUE, world))

    output = capsys.readouterr().out
    assert re.search(r"^prod .* Running$", output, re.MULTILINE)
    assert [owner.installation for owner in world.owners.values()] == [world.installation]
    (cluster,) = yaml.safe_load(Path("prod.kubeconfig").read_text(encoding="utf-8"))["clusters"]
    ca = base64.b64decode(cluster["cluster"]["certificate-authority-data"]).decode()
    assert ca == bundle.cluster_ca.certificate


def test_documented_rotation_ends_with_a_verified_copy(team: Team, monkeypatch):
    old = team.fill().keys.id
    monkeypatch.chdir(team.home)
    for arguments in commands("Rotate the key"):
        run(arguments)
    assert team.fingerprints() == {team.keys.id} != {old}
    assert key_reminders(team.bucket) == []
