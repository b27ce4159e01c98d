from wdrip.models.api.resources import *
from wdrip.models.base.renamed import alias_parameters

MASTER_SETS_DEFINITION = MASTER_SET_CRD
NODE_POOLS_DEFINITION = NODE_POOL_CRD
master_set_definition = master_set_crd
node_pool_definition = node_pool_crd
for_server = adapt_to_server
written_again = alias_parameters(kept="stored")(restored_manifest)
