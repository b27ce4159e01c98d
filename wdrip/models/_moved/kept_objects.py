from wdrip.models.api.stored_objects import *
