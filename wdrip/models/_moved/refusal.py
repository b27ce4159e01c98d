from wdrip.models.base.refusal import *

explain = describe_failure
