"""The scripts that start a control plane on restored data, with stand-in programs."""

import itertools
import json

import pytest

from tests.wdrip.nodes.sandbox import Sandbox
from tests.world.examples import example_config
from wdrip import names as wdrip_names
from wdrip.nodes import recovery_operations as recovery
from wdrip.nodes.launcher import NodeOperation

NETWORK = example_config("c1").network
ENDPOINT = "apiserver.new.wdrip"

_KUBECTL = r"""#!/bin/bash
echo "kubectl $*" >>/run/calls
case "$*" in
    *"{.spec.podCIDR}{"*) printf '%s\n' 172.16.0.0/25 '' 172.16.0.128/25 172.16.1.128/25 ;;
    *deletionTimestamp*) printf '%s\n' old-1 worker ;;
    *annotations.wdrip/*) printf '%s\n' 'new ' 'worker true' ;;
    *"get namespaces"*) printf 'namespace/%s\n' default shop ;;
    *"patch --filename -"*) cat >/run/patched ;;
    *"patch configmap"*) [[ ! -e /run/immutable ]] ;;
    *"get certificatesigning"*) printf '%s\t%s\t%s\n' kubernetes.io/a '' unsigned \
        kubernetes.io/a LS0t signed example.com/a '' foreign ;;
    *"get nodes"*) printf 'node/%s\n' old-1 old-2 new ;;
    *"get volumeattachments"*) printf '%s\n' 'old-1 csi-1' 'new csi-2' ;;
    *"get persistentvolumes"*) cat /run/volumes ;;
    *claimName*) cat /run/pods; printf '%s\n' 'kube-system coredns-1  ' 'kube-system kube-proxy-1  /run' ;;
    *"get secrets"*) printf '%s\n' bootstrap-token-abcdef bootstrap-token-revoked ;;
    *"get configmap"*) printf '%s\n' ' "config.conf": "server: other",' \
        ' "kubeconfig.conf": "clusters:\n    server: https://old:6443\n  name: default"' ;;
    *replace*) cp "${!#}" /run/proxy.json ;;
    *"{{range .command}}"*) printf '%s\0' kube-apiserver '--oidc-username-prefix=$a b' \
        --bind-address=0.0.0.0 --enable-admission-plugins=NodeRestriction --admission-control-config-file=/ ;;
    *webhookconfigurations*) cat /run/called 2>/dev/null || true ;;
    *ExternalName*) echo far/away ;;
    *Ready*) echo True ;;
    *endpoints*) echo '"addresses":[{"ip":"192.168.0.77"}]' ;;
esac
"""
_SYSTEMCTL = """#!/bin/bash
case $1 in
    is-active) [[ -e /run/private-api ]] ;;
    kill) echo "kill beside $(ls /etc/kubernetes/manifests | wc -l) static pods" >>/run/calls
          [[ -e /run/immortal ]] || rm /run/private-api ;;
    *) exec /usr/local/sbin/units "$@" ;;
esac
"""
_SERVER = '#!/bin/bash\nprintf "%s\\n" "$@" >/run/arguments\n'


@pytest.fixture
def machine(sandbox: Sandbox) -> Sandbox:
    """As `prepare_restored` leaves it."""
    sandbox.run(
        "mkdir -p /etc/wdrip /etc/kubernetes/manifests{,.held} /var/lib/wdrip/private-api/usr/local/bin"
        " && touch /etc/kubernetes/manifests.held/kube-{apiserver,scheduler}.yaml /run/private-api"
        " && echo abcdef.0123456789abcdef >/etc/wdrip/bootstrap-token"
        " && cp /usr/local/sbin/systemctl /usr/local/sbin/units"
    )
    for name, text in {"kubectl": _KUBECTL, "systemctl": _SYSTEMCTL, "ctr": "#!/bin/bash\n"}.items():
        sandbox.program(name, text)
    return sandbox


def calls(machine: Sandbox, operation: NodeOperation) -> list[str]:
    result = machine.launch(operation)
    assert result.code == 0, result.output
    return machine.path("/run/calls").read_text().splitlines()


def clean(*gone: str, all_others: bool = False) -> NodeOperation:
    return recovery.clean_after_restore("new", ENDPOINT, NETWORK, gone, all_others=all_others)


def deleted(machine: Sandbox, operation: NodeOperation) -> set[str]:
    found = set()
    for line in calls(machine, operation):
        if " delete " in line:
            words = line.split(" delete ")[1].replace("--all-namespaces --field-selector ", "").split()
            kind, *names = itertools.takewhile(lambda word: not word.startswith("--"), words)
            found |= {f"{kind} {name}" for name in names}
    return found


ALWAYS = {"secret bootstrap-token-abcdef", "secret bootstrap-token-revoked"}


def test_named_nodes_are_deleted_with_their_dependents(machine):
    expected = {"node old-1", "lease old-1", "pods spec.nodeName=old-1", "volumeattachment csi-1"}
    assert deleted(machine, clean("old-1")) == ALWAYS | expected
    assert not machine.path("/run/proxy.json").exists()


def test_a_backup_brings_back_no_consent_to_the_loss_of_local_data(machine):
    annotated = [call.partition(" annotate ")[2] for call in calls(machine, clean()) if " annotate " in call]
    assert annotated == [f"node worker {wdrip_names.ANNOTATION_DELETE_LOCAL_VOLUMES}-"]


def test_restored_objects_get_the_current_cas_after_a_rotation(machine):
    machine.run("mkdir -p /etc/wdrip/rotation /etc/kubernetes/pki && touch /etc/wdrip/rotation/serial")
    machine.run("cd /etc/kubernetes/pki && printf '%s\\n' new old >ca.crt && echo proxy >front-proxy-ca.crt")
    made = calls(machine, clean())
    assert [json.loads(call.partition(" --patch ")[2])["data"] for call in made if '"data"' in call] == [
        {"client-ca-file": "new\nold\n", "requestheader-client-ca-file": "proxy\n"},
        {"ca.crt": "new\nold\n"},
    ]
    patched = map(json.loads, machine.path("/run/patched").read_text().splitlines())
    assert [item["metadata"]["namespace"] for item in patched] == ["default", "shop"]
    assert [call.partition(" -- ")[2] for call in made if "delete certificate" in call] == ["unsigned"]
    machine.path("/run/immutable").touch()
    assert "configmap extension-apiserver-authentication" in deleted(machine, clean())


@pytest.mark.parametrize(
    ("volumes", "pods"),
    [(None, ""), ("persistentvolume/pv-1\n", "shop db-0 data logs \n"), ("", "shop db-0  /srv/db\n")],
    ids=["unknown volumes", "a claim", "a hostPath"],
)
def test_stopped_node_stays_with_the_pods_that_may_have_data(machine, volumes, pods):
    machine.path("/run/pods").write_text(pods)
    if volumes is not None:
        machine.path("/run/volumes").write_text(volumes)
    operation = recovery.clean_after_restore("new", ENDPOINT, NETWORK, stopped=["old-2"])
    assert deleted(machine, operation) == ALWAYS | {"pod coredns-1", "pod kube-proxy-1"}
    assert " cordon old-2" in machine.path("/run/calls").read_text()


def test_stopped_node_without_data_is_deleted(machine):
    machine.run("touch /run/pods /run/volumes")
    operation = recovery.clean_after_restore("new", ENDPOINT, NETWORK, stopped=["old-2"])
    assert {"node old-2", "pods spec.nodeName=old-2"} <= deleted(machine, operation)


def test_onto_another_cluster_every_other_node_is_deleted(machine):
    assert deleted(machine, clean(all_others=True)) == ALWAYS | {
        *("node old-1", "node old-2", "lease old-1", "lease old-2", "volumeattachment csi-1"),
        "pods spec.nodeName!=,spec.nodeName!=new",
    }


def test_onto_another_cluster_only_the_server_of_kube_proxy_changes(machine):
    calls(machine, clean(all_others=True))
    assert machine.path("/run/proxy.json").read_text().splitlines() == [
        ' "config.conf": "server: other",',
        rf' "kubeconfig.conf": "clusters:\n    server: https://{ENDPOINT}:6443\n  name: default"',
    ]


@pytest.mark.parametrize("old", ["mode: ipvs", 'mode: ""'])
@pytest.mark.parametrize("before", ["", "kind: K\ndetectLocalMode: x\nipvs:\n  mode: y\n"])
def test_restored_kube_proxy_gets_the_mode_to_which_the_cluster_was_switched(machine, before, old):
    restored = json.dumps({"config.conf": f"{before}{old}\nportRange: x"}, indent=1)
    machine.path("/run/restored.json").write_text(restored)
    printed = '*"get configmap"*) cat /run/restored.json ;;\n    *"get configmap"*)'
    machine.program("kubectl", _KUBECTL.replace('*"get configmap"*)', printed))
    calls(machine, recovery.clean_after_restore("new", ENDPOINT, NETWORK, proxy_mode="nftables"))
    edited = json.loads(machine.path("/run/proxy.json").read_text())
    assert edited == {"config.conf": f"{before}mode: nftables\nportRange: x"}


def test_many_nodes_are_deleted_in_a_few_commands(machine):
    many = [f"old-{number}" for number in range(250)]
    assert {f"node {name}" for name in many} <= deleted(machine, clean(*many))
    assert machine.path("/run/calls").read_text().count(" delete node ") == 3


def test_only_a_stale_node_that_a_finalizer_holds_is_cordoned(machine):
    assert [line.split()[-1] for line in calls(machine, clean("old-1")) if " cordon " in line] == ["old-1"]


def test_the_new_master_gets_the_first_free_pod_range(machine):
    (patch,) = [line for line in calls(machine, clean()) if " patch node new " in line]
    assert '"podCIDR": "172.16.1.0/25"' in patch


def test_the_private_api_server_has_no_admission_and_listens_on_loopback_only(machine):
    server = machine.path("/var/lib/wdrip/private-api/usr/local/bin/kube-apiserver")
    server.write_text(_SERVER)
    server.chmod(0o755)
    machine.path("/run/private-api").unlink()
    calls(machine, clean())
    machine.run("timeout 20 bash -c 'until [[ -s /run/arguments ]]; do sleep 0.1; done'")
    assert machine.path("/run/arguments").read_text().splitlines() == [
        "--oidc-username-prefix=$a b",
        "--bind-address=127.0.0.1",
        "--admission-control=AlwaysAdmit",
        "--watch-cache-sizes=configmaps#0",
    ]


START = recovery.start_restored("new", ENDPOINT, "192.168.0.77", own_network=True)


def test_no_static_pod_starts_before_the_private_api_server_has_ended(machine):
    assert "kill beside 0 static pods" in calls(machine, START)
    assert machine.run("ls /etc/kubernetes/manifests").output.split() == [
        "kube-apiserver.yaml",
        "kube-scheduler.yaml",
    ]


@pytest.mark.parametrize(
    ("called", "own", "routing"),
    [
        ("guard/guard", "", "true"),
        ("", "", ""),
        ("guard/guard far/away", "", ""),
        ("guard/guard", "false", "false"),
    ],
)
def test_webhooks_are_called_at_their_pods_where_that_is_needed_and_works(machine, called, own, routing):
    def manifest(value):
        return "    - kube-apiserver\n" + (f"    - --enable-aggregator-routing={value}\n" if value else "")

    machine.path("/etc/kubernetes/manifests.held/kube-apiserver.yaml").write_text(manifest(own))
    machine.path("/run/called").write_text(called.replace(" ", "\n"))
    calls(machine, START)
    assert machine.path("/etc/kubernetes/manifests/kube-apiserver.yaml").read_text() == manifest(routing)


def test_no_static_pod_starts_beside_a_private_api_server_that_does_not_end(machine):
    machine.run("touch /run/immortal")
    assert machine.launch(START).code == 1
    assert machine.run("ls /etc/kubernetes/manifests").output == ""


def test_admission_is_never_turned_off_again_once_the_control_plane_runs(machine):
    calls(machine, START)
    result = machine.launch(clean())
    assert (result.code, machine.path("/run/units/wdrip-private-api.starts").exists()) == (1, False)


def test_a_script_that_is_too_long_as_text_arrives_whole(sandbox):
    operation = NodeOperation("long", "#!/bin/bash\n" + ": the same line\n" * 5000 + "echo the end\n")
    assert sandbox.launch(operation).output.splitlines()[-1] == "the end"
    assert sandbox.path("/var/lib/wdrip/operations/long/script").read_text() == operation.script


def test_an_object_that_cannot_be_decoded_is_named(machine):
    line = (
        "E1225 21:35:24.704999 1 cacher.go:506] cacher (pods): unexpected ListAndWatch error: failed to list "
        "<unspecified>: failed to read one or more pods from the storage: StorageError: corrupt object, "
        "Code: 7, Key: /registry/pods/default/x, ResourceVersion: 0, AdditionalErrorMsg: object not decodable"
    )
    machine.program("journalctl", f"#!/bin/bash\necho '{line}'\n")
    # The server ends, so that the test does not wait for the deadline.
    machine.program("kubectl", "#!/bin/bash\nrm -f /run/private-api\necho '[-]informer-sync'\nexit 1\n")
    assert "Key: /registry/pods/default/x" in machine.launch(clean()).output.splitlines()[-1]


def test_a_start_that_was_interrupted_reaches_the_private_api_server_again(machine):
    machine.run(f"echo '192.168.0.77 {ENDPOINT}' >/etc/hosts")
    reached = (
        f"[[ $(ls /etc/kubernetes/manifests) ]] || grep -qx '127.0.0.1 {ENDPOINT}' /etc/hosts"
        " || { rm -f /run/private-api; exit 1; }"
    )
    machine.program("kubectl", _KUBECTL.replace("\n", f"\n{reached}\n", 1))
    calls(machine, START)
    assert machine.path("/etc/hosts").read_text() == f"192.168.0.77 {ENDPOINT}\n"
