from wdrip.models.config.optional_addon import *
