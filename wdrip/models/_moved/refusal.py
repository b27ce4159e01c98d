from wdrip.models.observation.refusal import *
