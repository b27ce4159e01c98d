from wdrip.models.observation.workload import *
