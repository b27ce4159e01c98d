"""Loading another package's images, with a script that plays ctr."""

import hashlib
import io
import tarfile

import pytest

from tests.activities.change.actions.changes import NEW
from wdrip.nodes.change_operations import load_images
from wdrip.nodes.launcher import ExitCode

_CTR = """#!/bin/bash
case $4 in
list) cat /run/images ;;
import) cat "${*: -1}" >>/run/images ;;
label) grep -qFx "$5" /run/images && echo "$5" >>/run/pinned ;;
tag) grep -qFx "$6" /run/images && echo "$7" >>/run/images ;;
esac
"""
_FILES = {
    "bin/kubeadm": "#!/bin/bash\necho v1.37.3\n",
    "bin/kubelet": "new",
    "images/coredns.tar": "wdrip.local/coredns:v1.14.6\n",
    "images/kube-apiserver.tar": "wdrip.local/kube-apiserver:v1.37.3\n",
    "images/kube-proxy.tar": "wdrip.local/kube-proxy:v1.37.3\n",
}


@pytest.fixture(params=["w:gz", "w"], ids=["whole", "for-workers"])
def archive(request, sandbox, tmp_path):
    """The new package, for a machine that has the old kubeadm and already the new CoreDNS."""
    sandbox.program("ctr", _CTR)
    assert sandbox.run("install -D /dev/stdin /usr/local/bin/kubeadm <<<'echo v1.36.8'").code == 0
    sandbox.path("/run/images").write_text("r.test/coredns:v1.14.6\n")
    path = tmp_path / "package.tar.gz"
    with tarfile.open(path, request.param) as package:
        for name, text in _FILES.items():
            member = tarfile.TarInfo(name)
            member.size = len(text)
            package.addfile(member, io.BytesIO(text.encode()))
    return path


@pytest.mark.parametrize(("with_kubeadm", "version"), [(False, "v1.36.8"), (True, "v1.37.3")])
def test_only_what_is_missing_is_loaded_and_only_once(sandbox, archive, with_kubeadm, version):
    package = NEW.model_copy(update={"sha256": hashlib.sha256(archive.read_bytes()).hexdigest()})
    operation = load_images(f"file://{archive}", package, "r.test", with_kubeadm=with_kubeadm)
    result = sandbox.launch(operation)
    assert result.code == 0, result.output
    archive.unlink()
    assert sandbox.launch(operation).code == 0

    added = sandbox.path("/run/images").read_text().split()[1:]
    assert added == ["wdrip.local/kube-proxy:v1.37.3", "r.test/kube-proxy:v1.37.3"]
    assert sandbox.path("/run/pinned").read_text().split() == added[:1]
    assert sandbox.run("kubeadm").output.strip() == version
    assert not sandbox.path("/usr/local/bin/kubelet").exists()
    assert list(sandbox.path("/var/lib/wdrip/package").iterdir()) == []


def test_package_with_another_hash_changes_nothing(sandbox, archive):
    result = sandbox.launch(load_images(f"file://{archive}", NEW, "r.test", with_kubeadm=True))
    assert result.code == ExitCode.PACKAGE_CORRUPTED
    assert sandbox.run("kubeadm").output.strip() == "v1.36.8"
