"""Rules for Namespaces, RBAC, and classes such as StorageClass and PriorityClass."""

from collections.abc import Iterable

from wdrip.planning.objects import kinds
from wdrip.planning.objects.kinds import Json, Key, Ref, pick
from wdrip.planning.objects.rules.base import BackupFacts, Context, Draft, Rule


class Namespace(Rule):
    def clean(self, content: Json) -> None:
        kinds.drop_metadata(content, "labels", ("kubernetes.io/metadata.name",))
        content.pop("spec", None)


class Class(Rule):
    """Keeps a class that is restored only as a dependency from becoming the cluster's default."""

    def remember(self, resource: str, item: Json, backup: BackupFacts) -> None:
        """Record that the backup has this class, so that workloads and claims can count on it."""
        backup.classes.add(Ref(resource, *kinds.key_of(item)))

    def create(self, draft: Draft, context: Context) -> None:
        """If the class is restored only as a dependency, prevent it from becoming the cluster's default."""
        if draft.is_selected:
            return
        draft.notes.append("selected objects need it")
        annotations = kinds.annotations_of(draft.item).items()
        defaults = [
            key for key, value in annotations if key.endswith("/is-default-class") and value == "true"
        ]
        was_global_default = draft.content.pop("globalDefault", False)
        if was_global_default or defaults:
            kinds.drop_metadata(draft.content, "annotations", defaults)
            draft.notes.append("it is no longer the default")


class ServiceAccount(Rule):
    def clean(self, content: Json) -> None:
        """Remove the name of the token that a controller added before Kubernetes 1.24."""
        token_prefix = f"{content['metadata']['name']}-token-"
        secrets = content.pop("secrets", None) or ()
        if remaining := [secret for secret in secrets if not secret.get("name", "").startswith(token_prefix)]:
            content["secrets"] = remaining

    def describe_controller(self, item: Json) -> str:
        return "Kubernetes" if is_plain_default_account(kinds.ACCOUNTS, item) else ""

    def list_related(self, item: Json, backup: BackupFacts) -> Iterable[Ref]:
        return backup.cluster_bindings.get(kinds.key_of(item), ())

    def create(self, draft: Draft, context: Context) -> None:
        warn_of_lost_bindings(draft, draft.key[1], context)

    def can_be_added(self, item: Json, context: Context) -> bool:
        return not self.describe_controller(item)

    def keep(self, replacement: Json, live: Json) -> Json:
        """Keep the live list of Secrets, unless the backup has one."""
        return pick(live, "secrets") | replacement


class RoleBinding(Rule):
    def list_related(self, item: Json, backup: BackupFacts) -> Iterable[Ref]:
        if (role := kinds.nested(item, "roleRef")).get("kind") == "ClusterRole":
            yield Ref(kinds.CLUSTER_ROLES, "", role["name"])

    def create(self, draft: Draft, context: Context) -> None:
        """Warn if the binding refers to a ClusterRole that neither exists nor is being restored."""
        for role in self.list_related(draft.item, context.backup):
            if context.cluster.lacks(role) and role not in context.selected:
                draft.warnings.append(f"the cluster lacks clusterrole/{role.name}; name it to restore it")


class ClusterRoleBinding(RoleBinding):
    def remember(self, resource: str, item: Json, backup: BackupFacts) -> None:
        """Index the binding by its ServiceAccounts, for `warn_of_lost_bindings`."""
        for account in _list_accounts(item):
            backup.cluster_bindings.setdefault(account, []).append(Ref(resource, *kinds.key_of(item)))


class ClusterRole(Rule):
    """Ignores the rules of an aggregated ClusterRole, because a controller fills them in."""

    def clean(self, content: Json) -> None:
        if "aggregationRule" in content:
            content.pop("rules", None)

    def keep(self, replacement: Json, live: Json) -> Json:
        """Copy the live rules of an aggregated ClusterRole, because a controller manages them."""
        return pick(live, "rules") | replacement if "aggregationRule" in replacement else replacement


def warn_of_lost_bindings(draft: Draft, account: str, context: Context) -> None:
    """Warn about the ClusterRoleBindings that a ServiceAccount had at the backup, but will now lack.

    They are restored only if selected, because they may have been revoked on purpose.
    """
    namespace_at_backup, _ = kinds.key_of(draft.item)
    for ref in context.backup.cluster_bindings.get((namespace_at_backup, account), ()):
        live = context.cluster.related.get(ref)
        binding = f"clusterrolebinding/{ref.name}"
        if context.cluster.lacks(ref) and ref not in context.selected:
            draft.warnings.append(f"the cluster lacks {binding} of account {account}; name it to restore it")
        elif live and (draft.key[0], account) not in _list_accounts(live):
            draft.warnings.append(f"account {account} is not among the subjects of {binding}")


def is_plain_default_account(resource: str, item: Json) -> bool:
    """True for an unmodified ServiceAccount `default`, as Kubernetes creates it."""
    return (
        resource == kinds.ACCOUNTS
        and item["metadata"]["name"] == "default"
        and not (kinds.labels_of(item) or kinds.annotations_of(item) or item.get("imagePullSecrets"))
        and "automountServiceAccountToken" not in item
    )


def _list_accounts(binding: Json) -> set[Key]:
    accounts = (subject for subject in binding.get("subjects") or () if subject["kind"] == "ServiceAccount")
    return {(account.get("namespace", ""), account["name"]) for account in accounts}
