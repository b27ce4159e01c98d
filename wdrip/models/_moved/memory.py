from wdrip.models.reconcile.memory import *
