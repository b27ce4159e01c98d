"""A sandbox's scripts, with the real etcd and API server of each package."""

import hashlib

import pytest

from localcloud.images import default_cache
from tests.e2e.api_extensions import CRD
from tests.wdrip.backup_entries import entry
from tests.wdrip.nodes.opened_backup import FILL, KUBECTL
from tests.wdrip.nodes.put_server import put_server
from tests.world.examples import example_config
from wdrip.nodes import sandbox_operations as operations
from wdrip.package import NEWEST_VERSION, OLDEST_VERSION
from wdrip.package.build import build_package
from wdrip.store.dumps import DumpReader

pytestmark = [pytest.mark.machines, pytest.mark.long]

_GADGETS = CRD.replace("widget", "gadget").replace("Widget", "Gadget").replace("[wd]", "[]")
_STORED_AS_V2 = _GADGETS.replace("storage: false", "storage: true").replace(
    "storage: true", "storage: false", 1
)


@pytest.mark.parametrize("version", [OLDEST_VERSION, NEWEST_VERSION])
def test_a_damaged_object_makes_only_its_own_resource_unreadable(sandbox, tmp_path, version):
    def succeed(operation):
        result = sandbox.launch(operation, 55)
        assert result.code == 0, result.output

    built = build_package(default_cache(), version, print)
    package = built.sha256
    succeed(
        operations.install_sandbox(built.archive.as_uri(), package, version, built.manifest.versions.etcd)
    )
    (tmp_path / "fill").write_text(FILL.format(folder=tmp_path, package=package))
    assert sandbox.run(f"unshare --net bash {tmp_path}/fill").code == 0
    snapshot = (tmp_path / "snapshot.db").read_bytes()
    backup = entry("20211002-1024", sha256=hashlib.sha256(snapshot).hexdigest(), size=len(snapshot))
    arguments = operations.sandbox_arguments(example_config("c1"), "192.168.0.9")
    succeed(operations.open_backup(backup, (tmp_path / "snapshot.db").as_uri(), package, arguments))
    kubectl = KUBECTL.format(package=package)
    (tmp_path / "crd").write_text(f"{CRD}---{_GADGETS}")
    (tmp_path / "widget").write_text("apiVersion: example.com/v1\nkind: Widget\nmetadata: {name: kept}\n")
    gadgets = (f"apiVersion: example.com/v1\nkind: Gadget\nmetadata: {{name: g{n}}}\n" for n in range(9))
    (tmp_path / "gadgets").write_text("---\n".join(gadgets))
    (tmp_path / "stored-as-v2").write_text(_STORED_AS_V2)
    created = sandbox.run(
        f"{kubectl} create --validate=false -f {tmp_path}/crd && "
        f"{kubectl} wait --for condition=Established crd --all && "
        f"until {kubectl} create --validate=false -f {tmp_path}/widget; do sleep 1; done && "
        f"until {kubectl} create --validate=false -f {tmp_path}/gadgets; do sleep 1; done && "
        f"{kubectl} replace --validate=false -f {tmp_path}/stored-as-v2"
    )
    assert created.code == 0, created.output

    with put_server() as server:
        succeed(operations.dump_objects("upload", server.url("/dump"), package, "default"))
    (tmp_path / "dump").write_bytes(server.objects["/dump"])
    reader = DumpReader(tmp_path / "dump", "key", "the dump")

    assert sorted(reader.unreadable) == ["gadgets.example.com", "secrets"]
    # The gadgets only need their conversion webhook, although Kubernetes 1.37 calls them corrupt.
    assert reader.unreadable["gadgets.example.com"].startswith("conversion webhook for example.com/v1")
    assert "junk" not in reader.unreadable["secrets"]
    assert [item["apiVersion"] for _, item in reader.objects({"widgets.example.com"})] == ["example.com/v1"]
    assert {"deployments.apps", "nodes"} <= {resource.name for resource in reader.resources}
