from wdrip.models.backup.requests import *
