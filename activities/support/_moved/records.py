from activities.store.records import *  # noqa: F403
from wdrip.models.base.renamed import alias_parameters

read_record = alias_parameters(now="fresh")(read_record)  # noqa: F405
