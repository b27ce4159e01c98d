from wdrip.models.base.patterns import *

PLACE = REGION_OR_ZONE
whole = anchor
