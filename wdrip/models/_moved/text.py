from wdrip.models.base.text import *

LONGEST = MAX_TEXT_LENGTH
shortened = truncate
within_bytes = truncate_bytes
some = abbreviate_list
