from wdrip.models.config.cluster import *
