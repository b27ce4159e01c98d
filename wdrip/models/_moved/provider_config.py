from wdrip.models.config.provider import *
