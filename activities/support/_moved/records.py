from activities.store.records import *  # noqa: F403
