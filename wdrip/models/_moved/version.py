from wdrip.models.base.version import *
