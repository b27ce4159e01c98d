from wdrip.models.cluster.operation import *
