from wdrip.models.cluster.owner import *
