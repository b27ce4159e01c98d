from wdrip.models.reconcile.master_replicas import *

TargetVerdict = ReplicasCheck
judge_target = check_replicas
