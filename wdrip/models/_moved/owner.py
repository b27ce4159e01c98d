from wdrip.models.cluster.owner import *

namespace_id_of = get_namespace_id
