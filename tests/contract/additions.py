"""What has been added to configuration files, CRDs and stored documents since the last recorded release.

After a rollback, that release meets each addition. List it in `BLOCKED` with the feature that prevents the
rollback, or in `HARMLESS` with the reason. Empty both tables after you have recorded a release.
"""

import re

BLOCKED = {
    "credential-rotation": (
        *("ClusterRecord.rotation", "ChangeStage.trust", "Memory.dependents"),
        *("BackupEntry.trust_serial", "backup-claim.trust_serial", "backup-claim.sent.trust_serial"),
        *("StageKind=PublishCredentials", "StageKind=UpdateCredentials", "StepKind=UpdateCredentials"),
    ),
    "pool-disk-size-units": ("nodepools.spec.infra.disk.size", "nodepools.spec.infra.dataDisks[].size"),
    "proxy-mode-change": (
        *("ClusterRecord.proxy_switch", "Change.reverts_proxy"),
        *("StageKind=SwitchProxyMode", "StageKind=SettleProxyMode"),
    ),
    "reserve-resources": ("Kubernetes.reserveResources", "Kubernetes.reserve_resources"),
}
HARMLESS = {
    "The release drops it from the memory, and decides as it always did.": (
        *("Attempt.launched", "Attempt.vacated", "Cause.denial", "Cause.starting", "EtcdMember.corrupt_ids"),
        "Cause.unresponsive",
        *("Memory.credentials", "Memory.credentials_changed", "Memory.loads", "Memory.network_check"),
        *("Memory.shortfalls", "PoolMemory.accepted", "PoolMemory.disk_zones", "PoolMemory.spot_volumes"),
        *("Memory.empty_machines", "Memory.lost_volumes", "Memory.machines_with_data"),
        "Memory.registrations",
        *("Memory.paused_unlisted", "Memory.unseen_since_recovery", "Stall.may_retry"),
    ),
    "The release never reads it, and deletes it with the backups.": (
        "backup-claim.sent.lineage",
        "last-recovery",
    ),
}

_LINE = re.compile(r"(?:stored |config |crd (?=\S+ v\d)|wire )((?:\S+ v\d+ )?\S+?)(:? .*)")
_CLASS = re.compile(r"[\w.]+:\w+")


def list_additions(today, recorded):
    """Return the new keys, the new values of enums, and the keys whose type or limits have changed.

    today, recorded: lines of `Surface`. A new key stands for everything below it.
    """
    old, additions = _read_facts(recorded), set()
    known = {prefix for key, _ in old for prefix in _list_prefixes(key)}
    for key, fact in _read_facts(today) - old:
        new_key = next((prefix for prefix in _list_prefixes(key) if prefix not in known), None)
        if new_key is None:
            value = re.fullmatch(r'(?::| choice) "(.*)"', fact)
            additions.add(f"{key}={value[1]}" if value else key)
        # A new class is reached through a key that is listed itself.
        elif not _CLASS.fullmatch(new_key):
            additions.add(new_key)
    return {re.sub(r"^[\w.]+:|\.alibabacloud\.com v1 ", "", addition) for addition in additions}


def _read_facts(lines):
    """Return (key, fact) for the files, CRDs and documents, and for every class that they contain."""
    by_class = {}
    # Another name for a key counts as a key of its own.
    lines = (re.sub(r" also reads (.*)", r".\1 is read", line) for line in lines)
    for match in filter(None, map(_LINE.fullmatch, lines)):
        owner = _CLASS.match(match[1])
        by_class.setdefault(owner and owner[0], []).append(match.groups())
    facts, pending = set(), by_class.pop(None)
    while pending:
        key, fact = pending.pop()
        facts.add((key, fact))
        pending += by_class.pop(fact.removeprefix(": "), [])
    return facts


def _list_prefixes(key):
    """Return `a`, `a.b` and `a.b[].c` for the last. The path of a class counts as one part."""
    ends = (name.end() for name in re.finditer(rf"{_CLASS.pattern}|[\w-]+", key))
    return [key[:end] for end in ends]
