from wdrip.models.api.resources import *
