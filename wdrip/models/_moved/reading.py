from pydantic import StrictInt

from wdrip.models.base.parsing import *

Whole = StrictInt
refuse = field_error
as_written = validate_as_user_input
