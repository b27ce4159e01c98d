from wdrip.models.api.stored_objects import *

MOST_BYTES = MAX_BYTES
MOST_ANNOTATION = MAX_ANNOTATION_LENGTH
written_number = explicit_capacity
KeptObject = StoredObject
KeptObjects = StoredObjects
