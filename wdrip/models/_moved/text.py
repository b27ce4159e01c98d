from wdrip.models.base.text import *
