from wdrip.models.base.cidrs import *
