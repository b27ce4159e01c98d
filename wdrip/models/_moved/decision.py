from wdrip.models.reconcile.decision import *
