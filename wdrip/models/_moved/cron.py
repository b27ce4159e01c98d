from wdrip.models.base.cron import *
