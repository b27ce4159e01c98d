"""Builds the text of a notification in each language. Details that wdrip has observed stay in English."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from wdrip.models.api.conditions import Reason
from wdrip.models.base.event_kind import EventKind
from wdrip.models.base.text import truncate_bytes
from wdrip.models.cluster.operation import CLUSTER_AND_BACKUPS
from wdrip.models.config.notifications import Language
from wdrip.models.events.event import Event
from wdrip.models.reconcile.shortfall import IMPAIRED_NODES

MAX_TEXT_BYTES = 1900
"""WeCom accepts 2,048 bytes, which is the lowest limit of all services."""

_MAX_DETAIL_BYTES = 900
_MAX_NAME_BYTES = 100
_LAST_LINE_BYTES = 150
_UNAFFECTED_BY_PAUSE = (EventKind.BACKUPS_FAILING, EventKind.TEST, EventKind.OPERATION_DONE)
_WITH_REMEDY = (
    Reason.MACHINE_HELD,
    Reason.LOCAL_VOLUME_LOST,
    Reason.STALLED,
    Reason.MASTER_OVERLOADED,
    Reason.POD_NETWORK_BLOCKED,
    Reason.ROTATION_WAITING,
    Reason.ROTATION_INTERRUPTED,
)

Translated = Mapping[Language, str]


@dataclass(frozen=True)
class Item:
    """An event in a message, with its texts in the receiver's language. Each text is one line."""

    cluster: str
    event: Event
    title: str
    what: str
    next: str
    command: str
    link: str


@dataclass(frozen=True)
class Message:
    """Plain text for people, and its parts for programs."""

    title: str
    text: str
    """Begins with the title."""
    items: tuple[Item, ...]
    """The most urgent first."""


def describe_event(
    cluster: str, event: Event, language: Language, link: str, paused_until: datetime | None = None
) -> Item:
    wording = _choose_wording(event)
    values = {name: _one_line(getattr(event, name), _MAX_NAME_BYTES) for name in ("reason", "subject", "by")}
    values |= {"cluster": cluster, "until": _format_time(event.until) if event.until else "?"}
    title = wording.title[language].format(**values)
    next_action = wording.next[language].format(**values)
    if event.reminder:
        title = LABELS["reminder"][language] + title
    if paused_until and not event.resolved and event.kind not in _UNAFFECTED_BY_PAUSE:
        next_action = LABELS["paused"][language].format(until=_format_time(paused_until))
    what = (
        event.summary if event.kind.is_operation else "; ".join(filter(None, (event.message, event.detail)))
    )
    return Item(
        cluster=cluster,
        event=event,
        title=f"{cluster}: {title}" if cluster else title,
        what=_one_line(what, _MAX_DETAIL_BYTES),
        next=next_action,
        command=wording.command.format(**values),
        link=link,
    )


def compose(items: Sequence[Item], language: Language) -> Message:
    """Return a message with the most urgent item in full, and a line for each of the others that fit."""
    first, *others = ordered = sorted(items, key=_rank)
    labels = {name: label[language] for name, label in LABELS.items()}
    title = f"[wdrip] {first.title}" + (f" {labels['more'].format(count=len(others))}" if others else "")
    parts = {
        "what": first.what,
        "since": "" if first.event.resolved else _format_time(first.event.since),
        "next": first.next,
        "command": first.command,
        "link": first.link,
    }
    lines = [title, *(labels[name] + value for name, value in parts.items() if value)]
    if others:
        lines += ["", labels["also"]]
        room = MAX_TEXT_BYTES - _LAST_LINE_BYTES - len("\n".join(lines).encode())
        listed, omitted = _list_briefly(others, room)
        lines += listed
        if omitted:
            is_single_cluster = all(item.cluster == first.cluster for item in others)
            command = (
                f"wdrip get operations {first.cluster} --since 1d" if is_single_cluster else "wdrip status"
            )
            lines.append(labels["rest"].format(count=omitted, command=command))
    return Message(title, "\n".join(lines), tuple(ordered))


def _list_briefly(items: Sequence[Item], room: int) -> tuple[list[str], int]:
    """Return a line for each title, with a count if it repeats, and the number of items that did not fit."""
    groups: dict[str, list[Item]] = {}
    for item in items:
        groups.setdefault(item.title, []).append(item)
    lines, omitted = list[str](), 0
    for title, (item, *repeats) in groups.items():
        line = f"- {title}" + (f" (x{len(repeats) + 1})" if repeats else "")
        if not item.event.is_good and not item.event.kind.is_operation:
            # Append the command to run. For these reasons, the remedy is part of `item.what`.
            has_remedy = item.event.reason in _WITH_REMEDY
            line += f": {item.what if has_remedy else item.command}"
        room -= len(line.encode()) + 1
        if room >= 0:
            lines.append(line)
        else:
            omitted += len(repeats) + 1
    return lines, omitted


def _rank(item: Item) -> tuple[bool, bool, bool, float]:
    """Return the sort key: approvals, other problems, failures, then good news; the newest first."""
    event = item.event
    is_approval = event.kind is EventKind.APPROVAL_NEEDED and not event.resolved
    # "The cluster is healthy again" is not minor news: it comes before the failures that preceded it.
    is_cluster_health = event.kind is EventKind.UNHEALTHY and not event.subject
    is_minor = event.is_good and not is_cluster_health
    is_over = event.kind.is_operation or event.resolved
    return not is_approval, is_minor, is_over, -event.at.timestamp()


def _one_line(text: str, limit: int) -> str:
    """Flatten and truncate the text, so that a cluster cannot inject a line that looks like a command."""
    printable = "".join(character if character.isprintable() else " " for character in text)
    return truncate_bytes(" ".join(printable.split()), limit)


def _format_time(time: datetime) -> str:
    return f"{time.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"


def _both(en: str, zh: str) -> Translated:
    return {"en": en, "zh": zh}


@dataclass(frozen=True)
class Wording:
    """Templates, in which `cluster` and the event's `reason`, `subject`, `by` and `until` are filled in."""

    title: Translated
    next: Translated
    """What wdrip does next."""
    command: str


LABELS = {
    "what": _both("What happened: ", "情况："),
    "since": _both("Since: ", "开始时间："),
    "next": _both("Next: ", "接下来："),
    "command": _both("Run: ", "请执行："),
    "link": _both("Web UI: ", "Web UI："),
    "reminder": _both("reminder: ", "再次提醒："),
    "also": _both("Also:", "其他事件："),
    "more": _both("(and {count} more)", "（另有 {count} 条）"),
    "rest": _both("{count} more are not shown: {command}", "还有 {count} 条未列出：{command}"),
    "paused": _both(
        "The cluster is paused until {until}: wdrip does not start any step or recovery automatically.",
        "集群已暂停至 {until}：在此之前 wdrip 不会自行开始任何步骤或恢复。",
    ),
}

_STATUS = "wdrip status {cluster}"
_OPERATIONS = "wdrip get operations {cluster} --since 1d"
_APPROVE = "wdrip approve {cluster}"
_BACKUPS = "wdrip get backups {cluster}"
_CERTIFICATES = "wdrip get certificates {cluster}"
_WATCHING = _both("wdrip continues to watch the cluster.", "wdrip 继续监控该集群。")
_FAILED = _both("{reason} failed", "{reason} 失败")
_DONE = _both("{reason} is done", "{reason} 已完成")
_NEEDS_APPROVAL = _both("a recovery needs your approval", "集群恢复需要您批准")
_UNHEALTHY = _both("the cluster is unhealthy", "集群不健康")

_BEGUN = {
    EventKind.OPERATION_DONE: Wording(_DONE, _WATCHING, _OPERATIONS),
    EventKind.OPERATION_FAILED: Wording(
        _FAILED,
        _both(
            "wdrip retries automatic steps or tries another remedy. "
            "It does not retry operations that a user requested.",
            "wdrip 会重试自己发起的步骤或改用其他办法；用户发起的操作不会自动重试。",
        ),
        _OPERATIONS,
    ),
    EventKind.APPROVAL_NEEDED: Wording(
        _NEEDS_APPROVAL,
        _both(
            "The cluster stays down until you approve. wdrip reminds you every 30 minutes.",
            "在您批准之前，集群将一直不可用。wdrip 每 30 分钟提醒一次。",
        ),
        _APPROVE,
    ),
    EventKind.UNHEALTHY: Wording(
        _UNHEALTHY,
        _both(
            "wdrip heals what it safely can, and tells you when the cluster is healthy again.",
            "wdrip 会在安全的前提下尝试修复，并在集群恢复正常后通知您。",
        ),
        _STATUS,
    ),
    EventKind.BACKUPS_FAILING: Wording(
        _both("backups are missing or bad", "备份缺失或异常"),
        _both(
            "wdrip tries again on schedule. A recovery would lose everything since the last good backup.",
            "wdrip 会按计划再次备份。如果此时恢复集群，最近一次可用备份之后的数据将会丢失。",
        ),
        _BACKUPS,
    ),
    EventKind.CIRCUIT_BREAKER: Wording(
        _both("a circuit breaker has stopped healing", "已触发熔断，自动修复暂停"),
        _both(
            "wdrip does not replace these machines for now. Look for a cause that they share.",
            "wdrip 暂不替换这些机器。请排查它们共同的故障原因。",
        ),
        _STATUS,
    ),
    EventKind.CERTIFICATES_EXPIRING: Wording(
        _both("certificates expire soon", "证书即将过期"),
        _both(
            "wdrip renews the masters' certificates 30 days before they expire. "
            "You must replace an expiring CA as described.",
            "wdrip 会在过期前 30 天续签 Master 证书。即将过期的 CA 需要您按上述说明更换。",
        ),
        _CERTIFICATES,
    ),
    EventKind.MAINTENANCE_PLANNED: Wording(
        _both("the cloud plans maintenance of {subject}", "云平台计划对 {subject} 进行维护"),
        _both(
            "The machine may be unavailable at {until}. wdrip replaces it beforehand if it can.",
            "该机器可能在 {until} 不可用。wdrip 会尽量提前替换它。",
        ),
        _STATUS,
    ),
    EventKind.TEST: Wording(
        _both("a test message", "测试消息"),
        _both("Nothing. This receiver works.", "无需处理，该接收方工作正常。"),
        "wdrip status",
    ),
}

_RESOLVED = {
    EventKind.APPROVAL_NEEDED: Wording(
        _both("the recovery no longer waits for approval", "集群恢复已不再等待批准"),
        _both(
            "wdrip offers the recovery again if etcd still has no quorum.",
            "如果 etcd 仍然没有法定人数（quorum），wdrip 会再次发起恢复申请。",
        ),
        _STATUS,
    ),
    EventKind.UNHEALTHY: Wording(_both("the cluster is healthy again", "集群已恢复正常"), _WATCHING, _STATUS),
    EventKind.BACKUPS_FAILING: Wording(_both("backups work again", "备份已恢复正常"), _WATCHING, _BACKUPS),
    EventKind.CIRCUIT_BREAKER: Wording(
        _both("the circuit breaker no longer stops healing", "熔断已解除"), _WATCHING, _STATUS
    ),
    EventKind.CERTIFICATES_EXPIRING: Wording(
        _both("no certificate expires soon any more", "已没有即将过期的证书"), _WATCHING, _CERTIFICATES
    ),
    EventKind.MAINTENANCE_PLANNED: Wording(
        _both("the maintenance of {subject} is over or cancelled", "{subject} 的维护已结束或取消"),
        _WATCHING,
        _STATUS,
    ),
}

_APPROVED = Wording(
    _both("{by} has approved the recovery", "{by} 已批准集群恢复"),
    _both(
        "wdrip recovers the cluster, and tells you when it is healthy again.",
        "wdrip 开始恢复集群，并在集群恢复正常后通知您。",
    ),
    "wdrip watch {cluster}",
)
_APPROVED_BY_POLICY_LATER = Wording(
    _NEEDS_APPROVAL,
    _both(
        "Unless you approve earlier, wdrip recovers the cluster by itself at {until}.",
        "如果您没有提前批准，wdrip 将在 {until} 自动恢复集群。",
    ),
    _APPROVE,
)
_HELD = Wording(
    _both("{subject} is held for its data or subscription", "{subject} 因本地数据或包年包月而被保留"),
    _both(
        "The machine stays, and is billed, until you release it as described.",
        "在您按说明解除保留之前，该机器将一直保留并继续计费。",
    ),
    _STATUS,
)
_NO_LONGER_HELD = Wording(_both("{subject} is no longer held", "{subject} 已不再被保留"), _WATCHING, _STATUS)
_VOLUME_LOST = Wording(
    _both("a local volume was lost with instance {subject}", "本地卷已随实例 {subject} 丢失"),
    _both(
        "Nothing: wdrip cannot restore the data. The pool gets a new machine without it.",
        "wdrip 无法恢复这些数据。节点池会获得一台不含这些数据的新机器。",
    ),
    _STATUS,
)
_VOLUME_UNUSED = Wording(
    _both("no claim waits for a lost volume of {subject}", "已没有 PVC 在等待 {subject} 上丢失的卷"),
    _WATCHING,
    _STATUS,
)
_STALLED = Wording(
    _both("{subject} makes no progress", "{subject} 已停滞，没有进展"),
    _both(
        "wdrip keeps trying what it can, but that has not helped for 30 minutes. Remove the cause.",
        "wdrip 会继续尝试，但已有 30 分钟没有进展。请排除上述原因。",
    ),
    _STATUS,
)
_NO_LONGER_STALLED = Wording(
    _both("{subject} is no longer stalled", "{subject} 已不再停滞"), _WATCHING, _STATUS
)
_IMPAIRED = Wording(
    _both("a Node has rejected pods for 30 minutes", "有节点已持续 30 分钟拒绝 Pod"),
    _both(
        "wdrip does not heal a Node that is Ready. Remove the cause.",
        "wdrip 不会修复处于 Ready 状态的节点。请排除上述原因。",
    ),
    _STATUS,
)
_NO_LONGER_IMPAIRED = Wording(
    _both("the alert about Nodes that reject pods has ended", "节点拒绝 Pod 的告警已解除"), _WATCHING, _STATUS
)
_OVERLOADED = Wording(
    _both("master {subject} is overloaded", "Master {subject} 已过载"),
    _both(
        "wdrip does not restart the master, which would add load. Give it a larger instance type.",
        "重启会加重负载，因此 wdrip 不会重启该 Master。请为它换用更大的实例规格。",
    ),
    _STATUS,
)
_NO_LONGER_OVERLOADED = Wording(
    _both("master {subject} is no longer overloaded", "Master {subject} 已不再过载"), _WATCHING, _STATUS
)
_NETWORK_BLOCKED = Wording(
    _both("pods do not reach each other across Nodes", "不同节点上的 Pod 无法互通"),
    _both(
        "wdrip replaces no machine for this, and checks again every few minutes. Open the port.",
        "wdrip 不会因此替换机器，并且每隔几分钟重新检查一次。请在集群的所有机器之间放行上述 UDP 端口。",
    ),
    _STATUS,
)
_NETWORK_NOT_BLOCKED = Wording(
    _both("no worker node finds the pod network blocked any more", "已没有 Worker 节点报告 Pod 网络不通"),
    _WATCHING,
    _STATUS,
)
_EXPIRING = Wording(
    _both("the subscription of {subject} expires soon", "{subject} 的包年包月即将到期"),
    _both(
        "After {until}, ECS may stop the machine. wdrip then replaces it like any broken one.",
        "{until} 之后 ECS 可能停止该机器，届时 wdrip 会像处理故障机器一样替换它。",
    ),
    _STATUS,
)
_NO_LONGER_EXPIRING = Wording(
    _both("the subscription of {subject} was renewed or has ended", "{subject} 的包年包月已续费或已结束"),
    _WATCHING,
    _STATUS,
)
_ROTATION_WAITING = Wording(
    _both("the rotation of the CAs and keys has waited for a week", "CA 和密钥的轮换已等待一周，尚未完成"),
    _both(
        "wdrip does not complete it by itself. Until you do, the old credentials work, even leaked ones.",
        "wdrip 不会自动完成轮换。在您完成之前，旧凭证（包括已泄露的凭证）仍然有效。",
    ),
    _STATUS,
)
_ROTATION_NOT_WAITING = Wording(
    _both("the rotation of the CAs and keys no longer waits", "CA 和密钥的轮换已不再等待"), _WATCHING, _STATUS
)
_ROTATION_INTERRUPTED = Wording(
    _both("the rotation of the CAs and keys was interrupted", "CA 和密钥的轮换已中断"),
    _both(
        "wdrip does not finish it by itself. Remove the cause, and continue it as described.",
        "wdrip 不会自动完成轮换。请排除原因，然后按上述说明继续。",
    ),
    _STATUS,
)
_ROTATION_CONTINUED = Wording(
    _both("the rotation of the CAs and keys continues", "CA 和密钥的轮换已继续"), _WATCHING, _STATUS
)
_PART_UNHEALTHY = Wording(
    _both("a problem needs your attention ({subject})", "有问题需要您处理（{subject}）"),
    _both("wdrip does not repair this by itself.", "wdrip 不会自动修复此问题。"),
    _STATUS,
)
_PART_HEALTHY = Wording(
    _both("a problem is resolved ({subject})", "问题已解决（{subject}）"), _WATCHING, _STATUS
)
_OF_REASON: dict[str, tuple[Wording, Wording]] = {
    Reason.MACHINE_HELD: (_HELD, _NO_LONGER_HELD),
    Reason.LOCAL_VOLUME_LOST: (_VOLUME_LOST, _VOLUME_UNUSED),
    Reason.STALLED: (_STALLED, _NO_LONGER_STALLED),
    Reason.MASTER_OVERLOADED: (_OVERLOADED, _NO_LONGER_OVERLOADED),
    Reason.POD_NETWORK_BLOCKED: (_NETWORK_BLOCKED, _NETWORK_NOT_BLOCKED),
    Reason.SUBSCRIPTION_EXPIRING: (_EXPIRING, _NO_LONGER_EXPIRING),
    Reason.ROTATION_WAITING: (_ROTATION_WAITING, _ROTATION_NOT_WAITING),
    Reason.ROTATION_INTERRUPTED: (_ROTATION_INTERRUPTED, _ROTATION_CONTINUED),
}
"""The wordings for the beginning and the end of a problem."""
_NOT_REPEATED = _both("Nothing: wdrip does not try again by itself.", "wdrip 不会自动重试。")
_OF_OPERATION = {
    ("create", False): Wording(_FAILED, _NOT_REPEATED, "wdrip get operations {cluster}"),
    ("delete", False): Wording(_FAILED, _NOT_REPEATED, "wdrip delete {cluster}"),
    ("delete", True): Wording(_DONE, _both("Nothing: the cluster is gone.", "集群已删除。"), "wdrip get"),
}
_BACKUPS_NOT_DELETED = Wording(_FAILED, _NOT_REPEATED, "wdrip delete {cluster} --delete-backups")
_UNKNOWN = Wording(_both("{reason}", "{reason}"), _WATCHING, _STATUS)
"""For a kind of event that only a newer wdrip knows, which can occur after a rollback of wdrip."""


def _choose_wording(event: Event) -> Wording:
    if event.kind is EventKind.APPROVAL_NEEDED and event.by:
        return _APPROVED
    if event.kind is EventKind.APPROVAL_NEEDED and event.until:
        return _APPROVED_BY_POLICY_LATER
    is_impaired = (event.reason, event.subject) == (Reason.STALLED, IMPAIRED_NODES)
    of_part = (
        (_PART_UNHEALTHY, _PART_HEALTHY) if event.kind is EventKind.UNHEALTHY and event.subject else None
    )
    if wordings := (_IMPAIRED, _NO_LONGER_IMPAIRED) if is_impaired else _OF_REASON.get(event.reason, of_part):
        return wordings[event.resolved]
    if (event.reason, event.subject) == ("delete", CLUSTER_AND_BACKUPS):
        return _BACKUPS_NOT_DELETED
    if event.kind.is_operation and (special := _OF_OPERATION.get((event.reason, event.is_good))):
        return special
    return (_RESOLVED if event.resolved else _BEGUN).get(event.kind, _UNKNOWN)
