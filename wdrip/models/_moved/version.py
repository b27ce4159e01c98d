from wdrip.models.base.version import *

numbers = parse_version
