from wdrip.models.reconcile.step_kind import *
