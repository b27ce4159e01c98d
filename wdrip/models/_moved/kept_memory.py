from wdrip.models.reconcile.stored_memory import *

KeptMemory = StoredMemory
