from wdrip.models.observation.refusal import *

explain = describe_failure
