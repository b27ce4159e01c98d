from wdrip.models.reconcile.master_replicas import *
