from wdrip.models.reconcile.masters_target import *
