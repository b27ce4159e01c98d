from wdrip.models.base.cidrs import *

normalise = parse_cidr
reserved_for = find_reserved_use
free_range = find_free_range
