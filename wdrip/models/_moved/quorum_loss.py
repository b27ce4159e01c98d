from wdrip.models.config.quorum_loss import *
