"""Each advice to build a package is run word for word, and mends what failed.

The clusters run a version other than the one that `wdrip build` builds by default.
"""

import hashlib
import re
from collections.abc import Callable
from urllib.parse import unquote

import pytest

from activities.create.checklist import require_arguments
from activities.create.secrets import Secrets
from activities.machine import bootstrap
from activities.sandbox.backups import SandboxBackups
from activities.sandbox.tasks import ChooseTask
from activities.store.packages import read_manifest, read_package_index
from activities.tasks import NodeTask, SecretsTask
from starters.cli import main
from tests.activities.recovery.recoveries import SNAPSHOT
from tests.advice.builds import use_small_sources
from tests.advice.follow import find_arguments, follow
from tests.starters.conftest import User
from tests.starters.worker_clients import make_clients, run_activity
from tests.wdrip.backup_entries import entry
from tests.wdrip.planning.change.clusters import edit
from tests.world.cloud import answer
from tests.world.examples import NEW_IMAGE
from wdrip import names
from wdrip.clients import oss
from wdrip.errors import PermanentError
from wdrip.models.backup.index import Quality
from wdrip.models.base.text import truncate
from wdrip.models.config.optional_addon import METRICS_SERVER
from wdrip.models.sandbox.dump import DumpRequest
from wdrip.nodes.launcher import ExitCode
from wdrip.package import NEWEST_VERSION
from wdrip.package.versions import companions
from wdrip.store.backups import BackupStore

pytestmark = pytest.mark.long

VERSION = "1.20.2"
_WITH_FLAG = {"kubernetes.apiServer.extraArgs": {"profiling": "false"}}


@pytest.fixture(autouse=True)
def _small_sources(monkeypatch, tmp_path):
    use_small_sources(monkeypatch, tmp_path)


class Cluster:
    """A cluster with an add-on, whose packages `wdrip build` has uploaded."""

    def __init__(self, user: User, name: str) -> None:
        self.bucket, self.clients = user.bucket, make_clients(user)
        assert main(["build", "--upload", "--kubernetes", VERSION]) == 0
        assert main(["build", "--upload", "--addon", METRICS_SERVER.name]) == 0
        index = read_package_index(self.bucket)
        (self.package,), (self.addon,) = index.packages, index.addons
        record = user.add_cluster(name, lambda document: edit(document, _WITH_FLAG))
        self.record = record.model_copy(
            update={"software": self.package, "addon_packages": [self.addon.name]}
        )
        run_activity(Secrets(self.clients).issue_secrets, SecretsTask(record=record, token_reference=None))

    def node(self, role: str = names.ROLE_MASTER) -> NodeTask:
        return NodeTask(record=self.record, machine=self.record.machines[0].model_copy(update={"role": role}))

    def install(self, role: str = names.ROLE_MASTER) -> None:
        run_activity(bootstrap.install_package, self.clients, self.node(role))

    def launch(self, _ecs, _instance_id, operation, _timer):
        """Do what a machine does with a package: download it, and compare its hash."""
        url = unquote(operation.private["url"])
        (key,) = (stored.key for stored in self.bucket.list(names.PACKAGES_PREFIX) if stored.key in url)
        is_intact = hashlib.sha256(self.bucket.get(key)).hexdigest() in operation.script
        return answer(0) if is_intact else answer(ExitCode.PACKAGE_CORRUPTED, "ERROR: package corrupted")

    def mend(self, attempt: Callable[[], object], problem: str, **values: str) -> None:
        """Do what the attempt's error says, as a status shows it. Then the attempt must succeed."""
        with pytest.raises(PermanentError, match=problem) as failure:
            attempt()
        message = truncate(str(failure.value))
        before = {stored.key for stored in self.bucket.list("")}
        if re.search(r"\bdelete\b", message):
            named = re.search(rf"oss://{self.bucket.name}/([^\s,]+)", message)[1]
            self.bucket.delete(named)
            before.remove(named)
        for advice in re.finditer("`?wdrip build.*?(`|$)", message):
            assert main(find_arguments(advice[0], "wdrip build", values)) == 0
        attempt()
        assert before <= {stored.key for stored in self.bucket.list("")}
        index = read_package_index(self.bucket)
        assert [item.name for item in (*index.packages, *index.addons)] == [
            self.package.name,
            self.addon.name,
        ]


@pytest.fixture
def cluster(user_without_worker: User, name: str, monkeypatch, tmp_path) -> Cluster:
    """Later builds have other bytes than its packages, as those of another host or release do."""
    made = Cluster(user_without_worker, name)
    monkeypatch.setattr("activities.machine.run_command._run_launcher", made.launch)
    use_small_sources(monkeypatch, tmp_path, edition="later")
    return made


@pytest.mark.parametrize("damaged", ["package", "same build", "worker", "images", "add-on"])
def test_a_damaged_archive_is_replaced(cluster: Cluster, damaged: str, monkeypatch, tmp_path) -> None:
    package = cluster.package
    key, attempt = {
        "worker": (package.worker_key, lambda: cluster.install(names.ROLE_WORKER)),
        "images": (
            package.images_key,
            lambda: run_activity(bootstrap.load_images, cluster.clients, cluster.node(), package),
        ),
        "add-on": (cluster.addon.key, cluster.install),
    }.get(damaged, (package.key, cluster.install))
    if damaged == "same build":
        use_small_sources(monkeypatch, tmp_path)
    stored = cluster.bucket.head(key)
    # Its size and its metadata still look right.
    cluster.bucket._oss.put_object(key, bytes(stored.size), headers={oss._SHA256: stored.sha256})
    cluster.mend(attempt, "sha256 differs")


@pytest.mark.parametrize("kind", ["packages", "addons"])
def test_a_missing_package_is_built(cluster: Cluster, kind: str) -> None:
    index = read_package_index(cluster.bucket)
    cluster.bucket.delete(getattr(index, kind)[0].key)
    cluster.bucket.put(
        names.PACKAGE_INDEX_KEY, index.model_copy(update={kind: []}).model_dump_json().encode()
    )
    cluster.mend(cluster.install, "no package")


def test_a_damaged_index_is_rebuilt(cluster: Cluster) -> None:
    cluster.bucket.put(names.PACKAGE_INDEX_KEY, b"<xml>")
    cluster.mend(cluster.install, "is damaged", VERSION=VERSION, NAME=METRICS_SERVER.name)


@pytest.mark.parametrize("kind", ["package", "add-on"])
def test_an_unsigned_package_is_replaced(cluster: Cluster, kind: str) -> None:
    forged = {"sha256": hashlib.sha256(b"forged").hexdigest(), "key": f"{names.PACKAGES_PREFIX}forged.tar.gz"}
    cluster.bucket.put(forged["key"], b"forged")
    if kind == "package":
        cluster.record = cluster.record.model_copy(
            update={"software": cluster.package.model_copy(update=forged)}
        )
    else:
        index = read_package_index(cluster.bucket).with_entry(cluster.addon.model_copy(update=forged))
        cluster.bucket.put(names.PACKAGE_INDEX_KEY, index.model_dump_json().encode())
    cluster.mend(cluster.install, "is not signed")


@pytest.mark.parametrize("problem", ["is missing", "is damaged", "does not say which arguments"])
def test_another_upload_tells_a_cluster_the_flags_of_its_package(cluster: Cluster, problem: str) -> None:
    bucket, package = cluster.bucket, cluster.package
    without_flags = read_manifest(bucket, package).model_copy(update={"arguments": {}}).model_dump_json()
    bucket.put(package.manifest_key, b"<xml>" if problem == "is damaged" else without_flags.encode())
    if problem == "is missing":
        bucket.delete(package.manifest_key)
    cluster.mend(lambda: require_arguments(cluster.record.config, bucket, package), problem)


def test_the_package_of_a_backup_is_uploaded_again(cluster: Cluster) -> None:
    bucket, record = cluster.bucket, cluster.record
    backup = entry(
        "20211002-1024", Quality.SOUND, name=record.name, cluster_uid=record.uid, size=len(SNAPSHOT)
    )
    bucket.put(backup.path, SNAPSHOT)
    bucket.put(names.backup_config_key(record.name, backup.date), record.model_dump_json().encode())
    bucket.put(names.backup_secrets_key(record.name, backup.date), bucket.get(names.secrets_key(record.name)))
    BackupStore(bucket, record.name).write_entry(backup)
    bucket.delete(cluster.package.key)
    task = ChooseTask(
        request=DumpRequest(cluster=record.name, uid=record.uid, provider=record.provider), token="t"
    )
    choose = SandboxBackups(cluster.clients).choose_sandbox_backup
    cluster.mend(lambda: run_activity(choose, task), "whose package is not in the bucket")


def test_an_archive_that_changed_during_its_upload_is_built_again(cluster: Cluster, monkeypatch, capsys):
    upload = oss.Bucket.upload

    def change_and_upload(bucket, key, path):
        path.write_bytes(b"changed")
        return upload(bucket, key, path)

    with monkeypatch.context() as patch:
        patch.setattr(oss.Bucket, "upload", change_and_upload)
        assert main(["build", "--upload", "--kubernetes", "1.36.8"]) == 1
    assert "has changed since it was built" in follow(capsys, "build")
    old, new = read_package_index(cluster.bucket).packages
    assert (old, new.versions.kubernetes) == (cluster.package, "1.36.8")
    assert hashlib.sha256(cluster.bucket.get(new.key)).hexdigest() == new.sha256


def test_an_empty_list_of_packages_is_filled(user_without_worker: User, capsys) -> None:
    user_without_worker.bucket.delete(names.PACKAGE_INDEX_KEY)
    assert main(["get", "packages"]) == 0
    follow(capsys, "build")
    capsys.readouterr()
    assert main(["get", "packages"]) == 0
    assert NEWEST_VERSION in capsys.readouterr().out


def write_file(user: User, name: str, version: str, edits: dict | None = None) -> str:
    """Write a configuration with the components of 1.36."""
    runs = companions("1.36.8")
    runtime = {"name": "containerd", "version": runs.containerd}
    values = {"iaas.image": NEW_IMAGE, "kubernetes.version": version, "etcd.version": runs.etcd}
    return user.cluster_file(
        name, lambda document: edit(document, values | {"runtime": runtime} | (edits or {}))
    )


def set_policy(user: User, policy: str) -> None:
    text = re.sub(r" *versionPolicy: .*\n", "", user.config.read_text())
    user.config.write_text(re.sub(r"( *)bucketName:", rf"\1versionPolicy: {policy}\n\1bucketName:", text))


@pytest.mark.parametrize(
    ("policy", "version"), [("nearest", "1.36.8"), ("exact", "1.36.8"), ("nearest", "1.33.1")]
)
def test_a_create_gets_its_packages(user: User, name: str, capsys, policy: str, version: str) -> None:
    set_policy(user, policy)
    addon = {"addons.metricsServer": True}
    assert main(["create", "--config", write_file(user, name, version, addon)]) == 2
    if version == "1.33.1":
        assert "which has 1.20, 1.34, 1.35, 1.36" in follow(capsys, "build", VERSION="1.36.8")
    else:
        follow(capsys, "build")
    create = ["create", "--config", write_file(user, name, "1.36.8", addon)]
    capsys.readouterr()
    assert main(create) == 2
    follow(capsys, "build")
    assert main(create) == 0
    assert len(read_package_index(user.bucket).packages) == 2


@pytest.mark.parametrize(
    "edits",
    [{"kubernetes.version": "1.36.8-aliyun.1"}, {"etcd.version": "3.6.1"}, {"runtime.name": "docker"}],
)
def test_no_build_is_advised_for_what_no_package_can_have(user: User, name: str, capsys, edits) -> None:
    assert main(["build", "--upload", "--kubernetes", "1.36.8"]) == 0
    set_policy(user, "exact")
    create = ["create", "--config", write_file(user, name, "1.36.8", edits)]
    capsys.readouterr()
    assert main(create) == 2
    error = capsys.readouterr().err
    assert "wdrip build" not in error
    set_policy(user, re.search(r"`versionPolicy: (\w+)`", error)[1])
    assert main(create) == 0
