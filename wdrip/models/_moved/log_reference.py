from wdrip.models.base.log_reference import *

with_log = append_log_reference
