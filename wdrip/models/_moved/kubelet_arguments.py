from wdrip.models.config.kubelet_arguments import *

not_allowed = find_disallowed_flags
