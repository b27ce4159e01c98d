"""How commands talk to Temporal and to the bucket."""

from pydantic import BaseModel

# A command imports over a hundred models and uses few, so pydantic builds each on first use.
BaseModel.model_config["defer_build"] = True
