from wdrip.models.api.stored_objects import *
from wdrip.models.base.renamed import alias_classmethod_parameters, alias_members, alias_parameters

MOST_BYTES = MAX_BYTES
MOST_ANNOTATION = MAX_ANNOTATION_LENGTH
written_number = explicit_capacity
KeptObject = StoredObject
KeptObjects = StoredObjects

alias_classmethod_parameters(StoredObject, "of", found="manifest")
alias_classmethod_parameters(StoredObjects, "of", definitions="crd_uids")
alias_members(StoredObjects, followed_by="updated_with")
_completed = alias_parameters(ending="terminating")(StoredObjects.with_terminating)
StoredObjects.completed = _completed  # type: ignore[attr-defined]
