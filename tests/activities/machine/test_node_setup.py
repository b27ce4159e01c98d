"""A set-up from the user's file to a machine: the real scripts run, and the cloud sees only ciphertext."""

from dataclasses import replace

import pytest

from activities.change.plan import ChangePlanning
from activities.create.secrets import Secrets
from activities.machine.node_setup import MachineSetup
from activities.recovery.identity import RecoveryIdentity
from activities.recovery.masters import RecoveryMasters
from activities.store.logs import log_destination
from activities.store.secrets import read_bundle
from activities.tasks import NodeTask, SecretsTask
from starters.client.logs import list_logs
from starters.client.node_setup import separate_setups
from starters.view.operations import print_logs
from tests.activities.recovery.recoveries import ATTEMPT, secrets_of
from tests.activities.scripted import node_item, pool_item
from tests.activities.step_helpers import cloud, indexed, masters, pools, record, tags, task
from tests.wdrip.nodes.conftest import sandbox
from tests.world.cloud import answer
from wdrip import names
from wdrip.errors import InvalidInput, SetupFailedError
from wdrip.models.change.plan import ChangeRequest, PlanTask
from wdrip.models.config.node_setup import NodeSetup
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.decision import Launch
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.nodes.node_setup import AFTER_JOIN, BEFORE_JOIN
from wdrip.nodes.operations import leave_cluster
from wdrip.planning.change.differences import with_value

__all__ = ["cloud", "pools", "record", "sandbox"]

TEXT = 'it\'s "swordfish" $HOME `id` \\n\n监控：好\n\n'
FAILED = "wdrip-setup failed the command failed"
SIMPLE = {"all": {"preKubeadmCommands": ["true"]}}

DROP_IN = "/etc/systemd/system/containerd.service.d/proxy.conf"
# containerd runs with the drop-in of the last reload, unless that is broken.
_SYSTEMCTL = f"""
case $* in
    daemon-reload) cat {DROP_IN} >/run/loaded 2>/dev/null ;;
    restart*containerd) cp /run/loaded /run/containerd-settings; echo >>/run/containerd-restarts ;;
    list-jobs*) [[ ! -e /run/stopping ]] || echo "7 shutdown.target start waiting" ;;
esac
"""
_PROGRAMS = {
    "ctr": "! grep -qs broken /run/containerd-settings || echo io.containerd.grpc.v1 cri linux error",
    "busctl": "[[ ! -e /run/inhibited ]] || echo b true",
    "journalctl": "true",
    "reboot": "touch /run/stopping",
    # Ends the unit's processes, and the given ones.
    "shut-down": f"""
        unit=$(</run/units/wdrip-{BEFORE_JOIN}.service.pid)
        echo reboot >>/etc/order
        kill -TERM -- "-$unit" "$@"
    """,
    # The machine reboots once the script waits for that.
    "sleep": """
        [[ $1 != 330 ]] || { rm -rf /run/stopping /run/inhibited /run/systemd/shutdown; exec shut-down; }
        exec /bin/sleep "$@"
    """,
}


def schedule_reboot(seconds):
    folder = "/run/systemd/shutdown"
    return f"mkdir -p {folder}; echo USEC=$(($(date +%s) + {seconds}))000000 >{folder}/scheduled"


def with_setup(record, section):
    return with_value(record, "config.nodeSetup", NodeSetup.model_validate(section))


@pytest.fixture(autouse=True)
def _commands_use_the_bucket(cloud, monkeypatch):
    for module in ("create", "node_setup"):
        monkeypatch.setattr(f"starters.client.{module}.open_bucket", lambda _: cloud.oss)


@pytest.fixture
def apply(cloud, run):
    """Return the record after `wdrip apply` and the worker have stored this section."""

    def apply(record, section):
        config, upload = separate_setups(cloud.provider(""), with_setup(record, section).config, record)
        upload.upload()
        request = ChangeRequest(config=config, setup_reference=upload.reference)
        request = ChangeRequest.model_validate_json(request.model_dump_json())
        run(ChangePlanning(cloud).store_setups, PlanTask(cluster=record.key, request=request))
        return indexed(cloud, record.model_copy(update={"config": request.config}))

    return apply


@pytest.fixture
def seen(cloud, sandbox):
    """Run the cloud's commands in the sandbox. Return every command and output that Cloud Assistant sees."""
    texts = []
    systemctl = sandbox.path("/usr/local/sbin/systemctl").read_text()
    sandbox.program("systemctl", systemctl.replace("\n", _SYSTEMCTL, 1))
    for name, text in _PROGRAMS.items():
        sandbox.program(name, f"#!/bin/bash\n{text}\n")

    def presign(key, _seconds):
        (sandbox.folder / "transit").write_bytes(cloud.oss.objects[key])
        return f"file://{sandbox.folder}/transit"

    def run_last(*_):
        content = cloud.machines.commands[-1][2]
        result = sandbox.run(content)
        texts.extend((content, result.output))
        return answer(result.code, result.output)

    cloud.oss.presigned_get, cloud.machines.command_result = presign, run_last
    return texts


def test_files_and_commands_arrive_unchanged_in_order_and_once(
    cloud, record, machine, apply, run, seen, sandbox
):
    section = {
        "all": {
            "files": [{"path": "/etc/公司/it's a", "content": TEXT, "permissions": "0640", "owner": "1:2"}],
            "preKubeadmCommands": [f"cat /etc/binary - >>/etc/order <<'END'\n{TEXT}END"],
            "postKubeadmCommands": ["echo after >>/etc/order"],
        },
        "named": {
            "gpu": {
                "files": [{"path": "/etc/binary", "content": "AP8=\n", "encoding": "base64"}],
                "preKubeadmCommands": ["echo gpu >>/etc/order"],
            },
            "other": {"preKubeadmCommands": ["echo other >>/etc/order"]},
        },
    }
    setup = MachineSetup(cloud, NodeTask(record=apply(record, section), machine=machine), "gpu")
    for _ in range(2):
        run(setup.run_before_join)
        run(setup.run_after_join)
    file = sandbox.path("/etc/公司/it's a")
    assert file.read_bytes() == TEXT.encode()
    assert (file.stat().st_mode & 0o777, file.stat().st_uid, file.stat().st_gid) == (0o640, 1, 2)
    assert sandbox.path("/etc/order").read_bytes() == b"\0\xff" + f"{TEXT}gpu\nafter\n".encode()
    assert "swordfish" not in "".join(seen)


def test_only_wdrip_logs_shows_the_output_of_a_failure(
    cloud, record, machine, apply, run, seen, capsys, monkeypatch
):
    monkeypatch.setattr("activities.store.logs.MAX_WRITE_SECONDS", 60)
    commands = ["seq 20000", "echo swordfish >&2\n(exit 75)\necho too far", "echo too far"]
    record = apply(record, {"all": {"preKubeadmCommands": commands, "postKubeadmCommands": ["echo too far"]}})
    setup = MachineSetup(cloud, NodeTask(record=record, machine=machine))
    for phase in (setup.run_before_join, setup.run_after_join):
        with log_destination(cloud, record.key), pytest.raises(SetupFailedError) as raised:
            run(phase)
        assert "nodeSetup.all.preKubeadmCommands[1] failed with exit code 75 on i-1" in str(raised.value)
        assert "swordfish" not in f"{raised.value}{seen}{cloud.oss.objects}"
    print_logs(cloud.provider(""), cloud.oss, list_logs(cloud.oss, record.name))
    assert capsys.readouterr().out.endswith("preKubeadmCommands[1]\nswordfish\n")


@pytest.mark.parametrize(
    ("command", "seconds", "reason"),
    [
        ("sleep 600", 1, "exceeded the time limit of 1 s"),
        # Ends the unit's own process group, as a power failure would.
        (f"kill -KILL -- -$(</run/units/wdrip-{BEFORE_JOIN}.service.pid)", 300, "was interrupted"),
    ],
)
def test_command_that_never_ends_fails(cloud, record, machine, apply, run, seen, command, seconds, reason):
    record = apply(record, {"all": {"preKubeadmCommands": [command]}, "timeoutSeconds": seconds})
    with pytest.raises(SetupFailedError, match=reason):
        run(MachineSetup(cloud, NodeTask(record=record, machine=machine)).run_before_join)


@pytest.mark.parametrize(
    "reboot",
    [
        "reboot",
        "touch /run/inhibited",
        schedule_reboot(60),
    ],
    ids=["at once", "inhibited", "scheduled"],
)
def test_setup_continues_only_after_the_reboot_that_a_command_asks_for(
    cloud, record, machine, apply, run, seen, sandbox, reboot
):
    commands = [f"echo driver >>/etc/order; {reboot}", "echo next >>/etc/order", reboot]
    record = apply(record, {"all": {"preKubeadmCommands": commands}})
    run(MachineSetup(cloud, NodeTask(record=record, machine=machine)).run_before_join)
    assert sandbox.path("/etc/order").read_text().split() == ["driver", "reboot", "next", "reboot"]


def test_reboot_that_is_scheduled_for_much_later_is_not_awaited(
    cloud, record, machine, apply, run, seen, sandbox
):
    commands = [schedule_reboot(9000), "echo next >>/etc/order"]
    record = apply(record, {"all": {"preKubeadmCommands": commands}})
    run(MachineSetup(cloud, NodeTask(record=record, machine=machine)).run_before_join)
    assert sandbox.path("/etc/order").read_text().split() == ["next"]


CUT_SHORT = "reboot; shut-down $$; sleep 600"


def test_command_that_a_reboot_cuts_short_runs_again(cloud, record, machine, apply, run, seen, sandbox):
    first = f"touch /etc/installed; {CUT_SHORT}"
    command = f"if [[ -e /etc/installed ]]; then rm /run/stopping; echo rest >>/etc/order; else {first}; fi"
    record = apply(record, {"all": {"preKubeadmCommands": [command]}})
    run(MachineSetup(cloud, NodeTask(record=record, machine=machine)).run_before_join)
    assert sandbox.path("/etc/order").read_text().split() == ["reboot", "rest"]


def test_reboot_loop_fails(cloud, record, machine, apply, run, seen, sandbox):
    record = apply(record, {"all": {"preKubeadmCommands": [CUT_SHORT, "echo too far >>/etc/order"]}})
    with pytest.raises(SetupFailedError, match=r"preKubeadmCommands\[0\] .* reboot the machine only once"):
        run(MachineSetup(cloud, NodeTask(record=record, machine=machine)).run_before_join)
    assert sandbox.path("/etc/order").read_text().split() == ["reboot", "reboot"]


def test_containerd_is_restarted_once_with_its_drop_in_before_the_join(
    cloud, record, machine, apply, run, seen, sandbox
):
    record = apply(record, {"all": {"files": [{"path": DROP_IN, "content": "proxy"}]}})
    setup = MachineSetup(cloud, NodeTask(record=record, machine=machine))
    for phase in (setup.run_before_join, setup.run_before_join, setup.run_after_join):
        run(phase)
        assert sandbox.path("/run/containerd-settings").read_text() == "proxy"
    assert sandbox.path("/run/containerd-restarts").read_text() == "\n"


def test_containerd_gets_its_settings_back_if_the_setup_breaks_it(
    cloud, record, machine, apply, run, seen, sandbox
):
    sandbox.run(f"mkdir -p $(dirname {DROP_IN}) && printf working >{DROP_IN}")
    record = apply(record, {"all": {"files": [{"path": DROP_IN, "content": "broken"}]}})
    setup = MachineSetup(cloud, NodeTask(record=record, machine=machine))
    for phase in (setup.run_before_join, setup.run_before_join, setup.run_after_join):
        with pytest.raises(SetupFailedError, match="containerd did not start"):
            run(phase)
        assert sandbox.path("/run/containerd-settings").read_text() == "working"


def test_each_command_has_the_whole_time_limit(cloud, record, machine, apply, run, seen, sandbox):
    # A command's parent process is `timeout`, whose arguments show the limit.
    commands = ["sleep 1", "true", "cat /proc/$PPID/cmdline >/etc/limit"]
    record = apply(record, {"all": {"preKubeadmCommands": commands}})
    run(MachineSetup(cloud, NodeTask(record=record, machine=machine)).run_before_join)
    assert "300" in sandbox.path("/etc/limit").read_text().split("\0")
    assert record.config.node_setup.extra_time.total_seconds() == 900


def test_commands_together_have_a_time_limit_too(cloud, record, machine, apply, run, seen, monkeypatch):
    monkeypatch.setattr("activities.machine.node_setup.MAX_PHASE_SECONDS", 1)
    record = apply(record, {"all": {"preKubeadmCommands": ["sleep 600"]}})
    with pytest.raises(SetupFailedError, match="1 s for all commands together"):
        run(MachineSetup(cloud, NodeTask(record=record, machine=machine)).run_before_join)


def test_revision_changes_only_with_the_content_and_unused_ones_are_removed(cloud, record, apply):
    first = apply(record, SIMPLE)
    assert apply(first, SIMPLE) == first
    second = apply(first, {"all": {"preKubeadmCommands": ["echo 2"]}})
    third = apply(second, {"all": {"preKubeadmCommands": ["echo 3"]}})
    revisions = [one.config.node_setup.all.revision for one in (first, second, third)]
    assert sorted(read_bundle(cloud, record).setups) == sorted(revisions[1:])
    with pytest.raises(InvalidInput, match=r"nodeSetup\.all\.revision"):
        apply(third, {"all": {"revision": revisions[0]}})


def test_create_stores_the_uploaded_setup(cloud, record, run):
    config, upload = separate_setups(cloud.provider(""), with_setup(record, SIMPLE).config)
    upload.upload()
    secrets = SecretsTask(record=record, token_reference=None, setup_reference=upload.reference)
    run(Secrets(cloud).issue_secrets, secrets)
    assert set(read_bundle(cloud, record).setups) == config.node_setup.revisions


def test_failure_after_the_join_fails_the_launch(cloud, record, apply, pools, run):
    record = apply(record, {"named": {"gpu": SIMPLE["all"]}})
    cloud.api.pools["p"]["spec"]["setup"] = "gpu"
    cloud.machines.outputs |= {BEFORE_JOIN: "wdrip-setup done", AFTER_JOIN: FAILED}
    launches = (Launch(node_pool="p", zone_id="cn-hangzhou-k"),)
    (attempt,) = run(pools.grow_pools, task(record, StepKind.GROW_POOLS, launches=launches)).attempts
    assert (attempt.outcome, attempt.cause.setup) == (Outcome.FAILED, True)
    order = ["install-package", BEFORE_JOIN, "join-worker", AFTER_JOIN]
    assert [name for _, name, _ in cloud.machines.commands if name in order] == order


@pytest.mark.parametrize(
    ("target", "outcome"), [({}, Outcome.FAILED), ({"optional_setup": ("i-m2",)}, Outcome.DONE)]
)
def test_failure_fails_a_masters_join_unless_its_setup_is_optional(
    cloud, record, apply, run, target, outcome
):
    record = apply(record, SIMPLE)
    steps = masters(cloud, record)
    cloud.machines.outputs |= {BEFORE_JOIN: FAILED, AFTER_JOIN: FAILED}
    for method, step in (
        (steps.join_etcd, task(record, StepKind.JOIN_ETCD, instance_id="i-m2", **target)),
        (
            steps.join_control_plane,
            task(record, StepKind.JOIN_CONTROL_PLANE, instance_ids=("i-m2",), **target),
        ),
    ):
        (attempt,) = run(method, step).attempts
        assert attempt.outcome is outcome
        assert "the command failed" in attempt.detail


def test_recovery_retains_a_setup_that_is_newer_than_the_backup_and_survives_its_failure(recovery):
    backup, own, setups = recovery.back_up(), names.secrets_key("c1"), {"r1": "{}"}
    recovery.record = with_setup(recovery.record, {"all": {"revision": "r1"}})
    recovery.objects[own] = recovery.sealed(replace(secrets_of("c1"), setups=setups), own)
    recovery.run(RecoveryIdentity(recovery.cloud).stage_identity, recovery.task(backup))
    assert recovery.opened(names.staged_secrets_key("c1", ATTEMPT)).setups == setups

    recovery.cloud.machines.outputs |= {BEFORE_JOIN: FAILED, AFTER_JOIN: FAILED}
    stages = RecoveryMasters(recovery.cloud)
    master = recovery.run(stages.build_recovery_master, recovery.task(backup))
    assert recovery.operations()[-1] == (master.instance_id, BEFORE_JOIN)
    # The user's commands may restart containerd.
    assert recovery.waits_for_images() == [True]
    assert "the command failed" in recovery.run(stages.finish_recovery_setup, recovery.task(backup, master))


def test_resumed_join_of_a_ready_node_does_not_apply_a_newer_setup(cloud, record, apply, run, pools):
    record, cloud.api.pools["p"] = apply(record, SIMPLE), pool_item()
    old = cloud.machines.add("i-w", tags(record) | {names.TAG_SPEC: "a-b-c-d.e"}, names.ROLE_WORKER, "p")
    node = names.node_name(old.private_ip, "i-w")
    cloud.api.node_items[node] = node_item(node)
    cloud.machines.outputs |= {BEFORE_JOIN: FAILED, AFTER_JOIN: "wdrip-setup done"}
    launches = (Launch(node_pool="p", zone_id=old.zone_id, instance_id="i-w"),)
    (attempt,) = run(pools.grow_pools, task(record, StepKind.GROW_POOLS, launches=launches)).attempts
    assert attempt.outcome is Outcome.DONE
    assert [name for _, name, _ in cloud.machines.commands] == [AFTER_JOIN]
    assert cloud.machines.machines["i-w"].tags[names.TAG_SPEC] == "a-b-c-d.e"


def test_machine_that_leaves_deletes_its_copy_of_the_setup(cloud, record, machine, apply, run, seen, sandbox):
    run(MachineSetup(cloud, NodeTask(record=apply(record, SIMPLE), machine=machine)).run_before_join)
    folder = sandbox.path("/var/lib/wdrip/setup")
    assert folder.exists()
    sandbox.program("ctr", "#!/bin/sh\nexit 1\n")
    assert sandbox.launch(leave_cluster()).code == 0
    assert not folder.exists()
