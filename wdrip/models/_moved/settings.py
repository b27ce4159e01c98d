from wdrip.models.cluster.settings import *
