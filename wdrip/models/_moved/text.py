from wdrip.models.base.renamed import alias_parameters
from wdrip.models.base.text import *

LONGEST = MAX_TEXT_LENGTH
shortened = truncate
within_bytes = truncate_bytes
some = alias_parameters(most="limit")(abbreviate_list)
