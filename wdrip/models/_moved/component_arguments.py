from wdrip.models.config.component_arguments import *
