from wdrip.models.reconcile.members import *
