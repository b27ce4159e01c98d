from wdrip.models.base.stored import *
