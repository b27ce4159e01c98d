"""The simulated world has no objects. tests/objects/lab.py runs these activities against an API server."""

from activities.objects.apply import Restores
from activities.objects.compare import ObjectComparisons
from activities.objects.plan import RestorePlans
from activities.objects.points import ObjectPoints
from activities.objects.search import ObjectSearches


def object_activities():
    """The real activities, without clients."""
    groups = [
        group(None) for group in (ObjectSearches, ObjectPoints, ObjectComparisons, RestorePlans, Restores)
    ]
    return [getattr(group, name) for group in groups for name in dir(group) if not name.startswith("_")]
