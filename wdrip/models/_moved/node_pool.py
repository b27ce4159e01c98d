from wdrip.models.api.node_pool import *
