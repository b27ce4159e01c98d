"""What a reconcile pass observes of a cluster."""

# This was one module in 0.3.0: see docs/reference/compatibility.md.
from wdrip.models.base.renamed import alias_members
from wdrip.models.observation.cluster import *

Sight = Discovery
Definition = CrdState

alias_members(CrdState, is_well="is_usable", is_younger_than="was_created_after")
alias_members(MachineState, sight="discovery", sure="is_confirmed")
alias_members(NodePoolState, shape="spec_digest")
alias_members(NodeState, places="topology_labels", victims="oom_killed")
alias_members(
    ClusterObservation, bucket_answers="bucket_reachable", definitions="crds", heard="responding_masters"
)
alias_members(Observed, ending="terminating_pools", outlooks="pools")
