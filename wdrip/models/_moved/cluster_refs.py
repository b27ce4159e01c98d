from wdrip.models.cluster.identity import *
