from wdrip.models.backup.health import *
