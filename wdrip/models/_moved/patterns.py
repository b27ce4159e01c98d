from wdrip.models.base.patterns import *
