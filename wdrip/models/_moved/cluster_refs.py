from wdrip.models.cluster.matching import *
