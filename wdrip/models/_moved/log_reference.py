from wdrip.models.base.log_reference import *
