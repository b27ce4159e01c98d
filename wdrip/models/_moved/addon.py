from wdrip.models.observation.addon import *
