"""Access control lists of load balancers."""

from collections.abc import Awaitable, Callable, Sequence
from ipaddress import IPv4Network

from localcloud.core.errors import ApiError
from localcloud.core.store import Store
from localcloud.network.identifiers import new_id
from localcloud.network.records import Document, Records


class AccessLists:
    """Creates, changes and deletes lists."""

    def __init__(self, store: Store, balancers: Records) -> None:
        self.lists = Records(store, "access_list", "AclId", "AclNotExist")
        self._balancers = balancers
        self._callbacks: list[Callable[[str], Awaitable[None]]] = []

    def on_change(self, callback: Callable[[str], Awaitable[None]]) -> None:
        """Call back with a load balancer's id when the entries of one of its lists have changed."""
        self._callbacks.append(callback)

    def create(self, name: str, entries: Sequence[str], token: str) -> Document:
        """Create a list: {AclId, AclName, Entries}. Raises InvalidParameter (400)."""
        existing = self.lists.find_by_token(token)
        if existing is not None:
            return existing
        if self.lists.all(lambda other: bool(other["AclName"] == name)):
            raise ApiError(400, "InvalidParameter", f"An access control list is already named {name!r}.")
        created = {"AclId": new_id("acl"), "AclName": name, "Entries": _check(entries), "Token": token}
        self.lists.save(created)
        return created

    async def set_entries(self, list_id: str, entries: Sequence[str]) -> None:
        """Replace a list's entries. Raises AclNotExist (404), InvalidParameter (400)."""
        self.lists.save({**self.lists.get(list_id), "Entries": _check(entries)})
        for balancer_id in self._users(list_id):
            for callback in self._callbacks:
                await callback(balancer_id)

    def delete(self, list_id: str) -> None:
        """Delete an unused list. Raises AclNotExist (404), DependencyViolation (400)."""
        self.lists.get(list_id)
        if users := self._users(list_id):
            raise ApiError(400, "DependencyViolation", f"{list_id} is used by a listener of {users[0]}.")
        self.lists.delete(list_id)

    def _users(self, list_id: str) -> list[str]:
        return [
            balancer["LoadBalancerId"]
            for balancer in self._balancers.all()
            if any(list_id in listener.get("AclIds", ()) for listener in balancer["Listeners"].values())
        ]


def _check(entries: Sequence[str]) -> list[str]:
    try:
        ranges = [str(IPv4Network(entry)) for entry in entries]
    except ValueError as error:
        raise ApiError(400, "InvalidParameter", f"An entry is not an IPv4 range: {error}.") from error
    if len(set(ranges)) < len(ranges):
        raise ApiError(400, "InvalidParameter", "The entries of an access control list must be distinct.")
    return ranges
