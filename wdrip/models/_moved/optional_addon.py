from wdrip.models.config.optional_addon import *

chosen = enabled_addons
with_packages = addons_of_packages
