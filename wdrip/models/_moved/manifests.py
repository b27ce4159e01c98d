from wdrip.models.config.manifests import *
