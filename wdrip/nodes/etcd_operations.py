"""etcd's members: reading and changing them, from a machine that is a healthy member.

The machine that joins only starts its own member (`start_joining_etcd`). Every change of the membership is
made on a machine that is known to be healthy, one step at a time, so that the planner observes each step
before the next, and no command that reaches an abandoned machine late can change the quorum.

The order for one more: `add_etcd_learner` (on a member), `start_joining_etcd` (on the new machine),
`promote_etcd_member` (on a member). For one less: `move_etcd_leader` if it leads, `remove_etcd_member`, then
`leave_cluster` on the machine itself. An interrupted run leaves at most a learner, without a vote.
"""

from collections.abc import Sequence

from wdrip.nodes.kubeadm import LOCAL_ETCD
from wdrip.nodes.operations import NodeOperation, render


def list_etcd_members(endpoints: Sequence[str] = ()) -> NodeOperation:
    """Print the members, and how each one answers, for `wdrip.nodes.etcd_report.read_report`; and which
    certificate of the machine expires first, for `wdrip.nodes.certificate_report`.

    The members are read from this machine's own member, or else from the first of `endpoints` (client URLs)
    that answers. Takes a few seconds at most, however many members are dead; succeeds even when all are.
    """
    return render(
        "list-etcd-members",
        {"ENDPOINTS": ",".join((LOCAL_ETCD, *endpoints))},
        parts=("etcd",),
        caches_success=False,
    )


def compare_etcd_data(endpoints: Sequence[str]) -> NodeOperation:
    """Print, for `wdrip.nodes.etcd_report.read_hashes`, the hash of each member's data at one revision.

    endpoints: client URLs of healthy members.
    """
    return render(
        "compare-etcd-data", {"ENDPOINTS": ",".join(endpoints)}, parts=("etcd",), caches_success=False
    )


def check_etcd_data() -> NodeOperation:
    """Print, for `data_is_gone`, whether the machine has the data of a member that has run."""
    return render("look-at-etcd-data", {}, caches_success=False)


def data_is_gone(output: str) -> bool:
    """Whether `check_etcd_data` found nothing; False for anything that is not its output."""
    return "etcd data: gone" in output.splitlines()


def add_etcd_learner(member_name: str, ip: str) -> NodeOperation:
    """On a healthy member: add a learner at `https://<ip>:2380`; prints `member: <id>`.

    An existing one is success. Fails with NO_SUCH_MEMBER when another machine's member has the address, and
    when etcd rejects it (it accepts one learner at a time).
    """
    return _change("add-etcd-learner", {"NEW_NAME": member_name, "NEW_IP": ip})


def start_joining_etcd(
    member_name: str, ip: str, cluster_token: str, member_id: str, endpoints: Sequence[str]
) -> NodeOperation:
    """On the new machine: start the member that `add_etcd_learner` announced, until it answers.

    member_id: hex, from `add_etcd_learner`; endpoints: client URLs of healthy voters, only read. Data of an
    earlier membership is removed. Fails with NOT_IN_TIME, and with MEMBER_DATA_LOST when the member has run
    before and its data is gone: it might vote twice, so it must be removed and added again.
    """
    return render(
        "start-joining-etcd",
        {
            "MEMBER_NAME": member_name,
            "IP": ip,
            "CLUSTER_TOKEN": cluster_token,
            "MEMBER_ID": member_id,
            "ENDPOINTS": ",".join(endpoints),
        },
        parts=("etcd",),
        caches_success=False,
    )


def promote_etcd_member(member_id: str, deadline_seconds: int = 300) -> NodeOperation:
    """On a healthy member: give a learner its vote once it has caught up, and while it answers.

    One that already votes is success. Fails with NO_SUCH_MEMBER, or with NOT_IN_TIME and its progress.
    """
    return _change("promote-etcd-member", {"MEMBER_ID": member_id, "DEADLINE": str(deadline_seconds)})


def move_etcd_leader(member_id: str, deadline_seconds: int = 30) -> NodeOperation:
    """On a healthy member: make `member_id` the leader. Fails with NO_SUCH_MEMBER for one without a vote, or
    with NOT_IN_TIME."""
    return _change("move-etcd-leader", {"MEMBER_ID": member_id, "DEADLINE": str(deadline_seconds)})


def remove_etcd_member(member_id: str) -> NodeOperation:
    """On another, healthy member: remove a member. A missing one is success.

    Fails when etcd rejects it because too few of the others are up. `wdrip.planning` decides beforehand
    whether the rest keeps its quorum.
    """
    return _change("remove-etcd-member", {"MEMBER_ID": member_id})


def defragment_etcd_member(ip: str) -> NodeOperation:
    """On the member's own machine: return the space that deletions have freed from its database file.

    Where etcd is full, it is compacted first, and takes writes again once every member that answers is below
    the limit. The member answers nobody meanwhile: about 10 s for each GiB. Fails with NOT_IN_TIME.
    """
    return render(
        "defragment-etcd-member",
        {"IP": ip, "DEADLINE": "1500"},
        parts=("etcd", "etcd-space"),
        caches_success=False,
    )


def parse_added_member(output: str) -> str:
    """The id (hex) in the output of `add_etcd_learner`. Raises ValueError when there is none."""
    for line in reversed(output.splitlines()):
        label, _, member_id = line.partition("member: ")
        if not label and member_id:
            return member_id
    raise ValueError("etcd named no member")


def _change(name: str, parameters: dict[str, str]) -> NodeOperation:
    # Never answered by a kept result: the same change may be due again, after the opposite one.
    return render(name, parameters, parts=("etcd", "etcd-members"), caches_success=False)
