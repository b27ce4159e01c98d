"""Deployment sets: their members and limits. All machines run on this host, whatever their set."""

from localcloud.core.errors import ApiError
from localcloud.core.store import Store
from localcloud.network.identifiers import new_id
from localcloud.network.records import Document, Records

MAX_PER_ZONE = 7
"""Instances of a set in one zone, by the ECS user guide of 2021."""


class DeploymentSets:
    def __init__(self, store: Store) -> None:
        self._store = store
        self._sets = Records(store, "deployment_set", "DeploymentSetId", "DeploymentSet.NotFound")

    def create(self, name: str, token: str) -> str:
        """Create a set and return its id. The same token returns the same set."""
        found = self._sets.find_by_token(token)
        if found is None:
            found = {"DeploymentSetId": new_id("ds"), "DeploymentSetName": name, "Token": token}
            self._sets.save(found)
        return str(found["DeploymentSetId"])

    def delete(self, set_id: str) -> None:
        """Delete an empty set. Raises DeploymentSet.NotFound (404), DependencyViolation (403)."""
        if self._members(set_id):
            raise ApiError(403, "DependencyViolation", f"The deployment set {set_id} has instances.")
        self._sets.delete(set_id)

    def require_room(self, set_id: str, zone_id: str, amount: int) -> None:
        """Raises DeploymentSet.NotFound (404), QuotaExceed.DeploymentSetInstanceQuotaFull (403)."""
        if sum(member["ZoneId"] == zone_id for member in self._members(set_id)) + amount > MAX_PER_ZONE:
            message = f"A deployment set has at most {MAX_PER_ZONE} instances in a zone."
            raise ApiError(403, "QuotaExceed.DeploymentSetInstanceQuotaFull", message)

    def _members(self, set_id: str) -> list[Document]:
        self._sets.get(set_id)
        return [item for item in self._store.list("instance") if item.get("DeploymentSetId") == set_id]
