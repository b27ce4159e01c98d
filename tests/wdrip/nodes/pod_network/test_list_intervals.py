"""How often the pod network service lists all Nodes and repairs the machine, on a simulated clock."""

import subprocess
from itertools import pairwise

import pytest

from wdrip.nodes.launcher import render_standalone

# Once it is unset, SECONDS is an ordinary variable.
_SIMULATION = """
unset SECONDS
SECONDS=0 KUBECONFIG=/ lists=0
kubectl_nodes() { :; }
kill() { :; }
sleep() { SECONDS=$((SECONDS + $1)); }
next_event() { sleep 1; return 142; }
list() {
    echo "$SECONDS"
    ((++lists < ${#answers})) || exit 0
    [[ ${answers:lists-1:1} == + ]]
}
for ((number = 0; number < size; number++)); do nodes[n$number]=known; done
RANDOM=$seed
watch_nodes
"""

# With this `read`, more changes are always waiting.
_REPAIRS = """
unset SECONDS
SECONDS=0 KNOWN=/nonexistent
read() { :; }
watch_nodes() { :; }
repair_settings() { :; }
repair() { echo "$SECONDS"; }
next_event() {
    ((++SECONDS <= 60)) || exit 0
    event=ODIFIED name=joining ip='' range=''
    return "$outcome"
}
main
"""


def simulate(script):
    """Run the script with the service's functions, and return the seconds between the times it prints."""
    functions = render_standalone("pod-network").removesuffix("main\n")
    assert functions.endswith("}\n\n")
    command = ["bash", "-c", functions + script]
    done = subprocess.run(command, capture_output=True, text=True, check=True, timeout=60)
    return [later - earlier for earlier, later in pairwise(map(int, done.stdout.split()))]


def waits(answers, size, seed=1, node="n0"):
    """Return the seconds after each list. answers: `+` for a list that succeeds, `-` for one that fails."""
    return simulate(f"answers={answers}. size={size} seed={seed} WDRIP_NODE_NAME={node}\n{_SIMULATION}")


@pytest.mark.parametrize("outcome", [0, 142], ids=["events never stop", "no event arrives"])
def test_the_machine_is_repaired_every_five_seconds(outcome):
    assert simulate(f"outcome={outcome}\n{_REPAIRS}") == [5] * 11


def test_the_nodes_of_a_large_cluster_do_not_list_in_step():
    first, second = zip(*(waits("++", 1000, seed) for seed in range(8)), strict=True)
    assert all(5 <= wait <= 25 for wait in first)
    assert all(600 <= wait < 1200 for wait in second)
    assert min(len(set(first)), len(set(second))) > 3


def test_a_node_without_its_range_lists_again_after_a_second():
    assert waits("+", 1000, node="new") == [1]


def test_failed_lists_back_off_while_the_watch_works():
    least = [5, 5, 10, 20, 40, 80, 160, 320, 600, 600, 600, 5]
    for wait, minimum in zip(waits("+---------+-", 3), least, strict=True):
        assert minimum <= wait < 2 * minimum


def test_without_a_watch_only_a_large_cluster_backs_off():
    assert waits("-----", 0) == waits("-----", 99) == [2] * 5
    for wait, minimum in zip(waits("-----", 1000), [4, 8, 16, 16, 16], strict=True):
        assert minimum <= wait <= minimum + 10
