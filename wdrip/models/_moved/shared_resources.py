from wdrip.models.backup.shared_resources import *
