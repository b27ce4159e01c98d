from wdrip.models.base.parsing import *
