from wdrip.models.base.answer import *
