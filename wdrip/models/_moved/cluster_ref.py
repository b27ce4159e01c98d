from wdrip.models.cluster.reference import *
